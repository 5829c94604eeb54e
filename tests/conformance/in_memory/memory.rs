//! Managers that share one backend in memory.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::{FutureExt, poll};
use lockconformance::Storage;
use lockruntime::Event;
use lockruntime::backend::Backend;
use lockruntime::backend::memory::MemoryBackend;
use lockruntime::testing::TestLocks;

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

    lockconformance::list_interrupted_suite! { storage: super::Memory::default(), time: Virtual }
}

/// Our wrappers forward the list.
mod wrapped {
    use super::{Arc, Backend, MemoryBackend, Storage};

    struct Wrapped(MemoryBackend);

    impl Storage for Wrapped {
        fn backend(&self) -> Arc<dyn Backend> {
            let faulty = lockruntime::testing::FaultyBackend::new(self.0.clone());
            Arc::new(Arc::new(faulty))
        }
    }

    lockconformance::list_interrupted_suite! { storage: Wrapped(MemoryBackend::new()), time: Virtual }
}

/// With threads, and with callers that access the store directly.
mod threads {
    lockconformance::suite! {
        storage: super::Memory::default(),
        capabilities: [fifo, handoff_messages, shares, once, marks],
        inessential: #[ignore = "repeats another storage; ./tests/run --long runs it"],
    }
}

/// The process stands still for longer than the lease, and then the call is polled before its watchdog has run.
#[tokio::test(start_paused = true)]
async fn a_function_is_not_polled_after_its_deadline() {
    let (test, lease) = (TestLocks::new(), Duration::from_secs(1));
    let polls = Cell::new(0);
    let function = poll_fn(|_| {
        polls.set(polls.get() + 1);
        Poll::<()>::Pending
    });
    let mut call = pin!(
        test.manager()
            .lock("boleto:42")
            .lease(lease)
            .run(|| function)
    );
    while polls.get() == 0 {
        assert!(poll!(&mut call).is_pending());
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    // its first poll sets the clock; awaiting it would let the watchdog run
    assert!(poll!(pin!(tokio::time::advance(lease * 2))).is_pending());
    let ended = call.await;
    assert_eq!(polls.get(), 1);
    assert!(ended.unwrap_err().is_lost());
}

/// The process stands still inside the poll that gets the lock, before the deadline is checked.
#[tokio::test(start_paused = true)]
async fn a_function_does_not_start_after_a_pause_in_its_first_poll() {
    let lease = Duration::from_secs(1);
    let pause = move |event: &Event<'_>| {
        if let Event::Acquired { .. } = event {
            // Its first poll sets the clock, and the watchdog doesn't get to run.
            tokio::time::advance(lease * 2).now_or_never();
        }
    };
    let test = TestLocks::with(move |builder| builder.on_event(pause)).unwrap();
    let has_started = Cell::new(false);
    let request = test.manager().lock("boleto:42").lease(lease);
    let ended = request.run(async || has_started.set(true)).await;
    assert!(!has_started.get());
    assert!(ended.unwrap_err().is_lost());
}
