//! A function that never returns has no value to store.

use lockruntime::distributed_lock;

#[distributed_lock(key = "a", once = "24h", on_interrupted = "run", or_else = |_| panic!())]
async fn endless() -> ! {
    std::future::pending().await
}

fn main() {
    drop(endless());
}
