//! Managers that share one backend in memory.

use std::sync::Arc;

use lockconformance::Storage;
use lockruntime::backend::Backend;
use lockruntime::backend::memory::MemoryBackend;

#[derive(Default)]
struct Memory(MemoryBackend);

impl Storage for Memory {
    fn backend(&self) -> Arc<dyn Backend> {
        Arc::new(self.0.clone())
    }
}

mod virtual_time {
    lockconformance::suite! {
        storage: super::Memory::default(),
        capabilities: [fifo, handoff_messages, shares, once, marks],
        time: Virtual,
    }
}

/// With threads, and with callers that access the store directly.
mod threads {
    lockconformance::suite! {
        storage: super::Memory::default(),
        capabilities: [fifo, handoff_messages, shares, once, marks],
        inessential: #[ignore = "repeats another storage; ./tests/run --long runs it"],
    }
}
