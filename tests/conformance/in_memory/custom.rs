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

#[tokio::test]
async fn a_backend_that_can_not_list_marks_says_so() {
    let builder = lockruntime::LockManager::builder().backend(table::Table::new());
    let list = builder.build().unwrap().list_interrupted("*").await;
    let kind = list.unwrap_err().kind();
    assert_eq!(kind, lockruntime::BackendErrorKind::Unsupported);
}
