//! Gives a runtime its direct connection. A short test would otherwise end before it has one.

use lockruntime::LockManager;

use crate::fault::Request;
use crate::server::Raw;
use crate::timing;

/// Locks a key until the current runtime has opened a direct connection and used it. That
/// connection stays in use while the calls are less than a second apart.
pub async fn warm(locks: &LockManager, raw: &Raw) {
    let known: u64 = raw.run(&["CLIENT", "ID"]);
    let known = clients(raw).iter().map(|(id, _)| *id).fold(known, u64::max);
    let is_used = async || {
        let call = locks
            .lock("warm-up")
            .wait(timing::timeout())
            .run(async || {});
        call.await.expect("the server is reachable");
        let mut clients = clients(raw).into_iter();
        clients.any(|(id, is_direct)| id > known && is_direct)
    };
    timing::until_async("the runtime uses a direct connection", is_used).await;
}

/// Each client's id, and whether it calls scripts without a subscription, unlike a watchdog.
fn clients(raw: &Raw) -> Vec<(u64, bool)> {
    let list: String = raw.run(&["CLIENT", "LIST"]);
    let client = |line: &str| {
        let id = line.strip_prefix("id=")?.split(' ').next()?.parse().ok()?;
        Some((
            id,
            line.contains(" sub=0 ") && line.contains(" cmd=evalsha "),
        ))
    };
    list.lines().filter_map(client).collect()
}

/// Whether this is a single store on a direct connection, which only names two keys.
#[must_use]
pub fn is_direct_store(request: &Request) -> bool {
    is_store(request) && request.arguments().get(1).is_some_and(|keys| keys == "2")
}

/// Whether this is the release of a success with `once`, on any connection.
#[must_use]
pub fn is_store(request: &Request) -> bool {
    request.is_script() && request.arguments().iter().any(|word| is_success(word))
}

/// Whether this argument of a release says that its call has succeeded.
#[must_use]
pub fn is_success(word: &str) -> bool {
    word == "succeeded" || word.starts_with("repeated ")
}
