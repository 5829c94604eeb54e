//! Following a message's advice works, and `allow` never changes a key.

use lockruntime::{LockError, LockManager, distributed_lock, key};

fn own_key() -> Result<String, LockError> {
    Ok(lockruntime::current().unwrap().key().to_string())
}

#[tokio::test]
async fn allow_does_not_change_the_key_of_the_attribute() {
    #[distributed_lock(
        key = "a:#id:$id:{{id}}:%s:#p0:/:id:[id]:#{n}:${n}:id",
        allow(literal_text)
    )]
    async fn literal(id: u64, n: u8) -> Result<String, LockError> {
        assert_eq!(id, 10);
        own_key()
    }
    let key = LockManager::memory().scope(literal(10, 7)).await.unwrap();
    assert_eq!(key, "a:#id:$id:%7Bid%7D:%25s:#p0:/:id:[id]:#7:$7:id");
}

#[test]
fn allow_does_not_change_the_value_of_the_macro() {
    let id = 10;
    let key = key!("a:%s:#{id}", allow(literal_text));
    assert_eq!(key, lockruntime::raw("a:%s:#10"));
}

#[test]
fn angle_brackets_keep_a_sigil_without_allow() {
    let id = 10;
    assert_eq!(key!("a:#<id>:$<id>"), lockruntime::raw("a:#10:$10"));
}

#[test]
fn a_synchronous_function_with_blocking_run_excludes_the_attribute() {
    #[distributed_lock(key = "boleto:<id>", mode = "reject", manager = locks)]
    async fn pay(locks: &LockManager, id: &str) -> Result<(), LockError> {
        Ok(())
    }
    fn is_refused_meanwhile(locks: &LockManager, id: &str) -> Result<bool, LockError> {
        locks
            .lock(&lockruntime::key!("boleto:<id>"))
            .blocking_run(|| {
                // On this thread, the call would count as nested, and share the lock.
                let runtime = tokio::runtime::Runtime::new().unwrap();
                let rival = || runtime.block_on(pay(locks, id));
                let paid = std::thread::scope(|scope| scope.spawn(rival).join().unwrap());
                Ok(paid.is_err_and(|error| error.is_busy()))
            })?
    }
    assert!(is_refused_meanwhile(&LockManager::memory(), "bank:42").unwrap());
}
