//! The backend of the example `custom_backend`.

#[path = "../../../examples/custom_backend/row.rs"]
mod row;
#[path = "../../../examples/custom_backend/table.rs"]
mod table;

use std::sync::Arc;

use lockruntime::backend::Backend;

impl lockconformance::Storage for table::Table {
    fn backend(&self) -> Arc<dyn Backend> {
        Arc::new(self.clone())
    }
}

lockconformance::suite! {
    storage: table::Table::new(),
    capabilities: [fifo, handoff_messages],
    time: Virtual,
}
