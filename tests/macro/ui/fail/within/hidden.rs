//! The compiler finds a transaction whose name the macro doesn't know.

use std::ops::Deref;
use std::sync::{Arc, Mutex};

use lockruntime::{LockError, distributed_lock, start_effect};

type Done = Result<(), LockError>;

mod driver {
    pub struct Transaction<'a>(pub &'a u8);

    impl Transaction<'_> {
        pub async fn commit(self) {}
        pub async fn rollback(self) {}
    }

    pub trait PgExecutor<'e> {}
}

type DbTx<'a> = driver::Transaction<'a>;

#[distributed_lock(key = "account:<id>")]
async fn alias(id: u64, _tx: &mut DbTx<'_>) -> Done {
    Ok(())
}

#[distributed_lock(key = "a")]
async fn owned(tx: DbTx<'_>) -> Done {
    tx.commit().await;
    Ok(())
}

#[distributed_lock(key = "a")]
async fn optional(_: Option<&mut Box<DbTx<'_>>>) -> Done {
    Ok(())
}

struct Extension<T>(T);

impl<T> Deref for Extension<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

#[distributed_lock(key = "a")]
async fn extractor(Extension(_tx): Extension<Arc<Mutex<Option<DbTx<'static>>>>>) -> Done {
    Ok(())
}

struct Work<'a>(DbTx<'a>);

impl Work<'_> {
    async fn rollback(self) {
        self.0.rollback().await;
    }

    #[distributed_lock(key = "a")]
    async fn wrapper(&mut self) -> Done {
        Ok(())
    }
}

trait Unit: Send {
    fn rollback(self: Box<Self>);
}

#[async_trait::async_trait]
trait Repository {
    #[distributed_lock(key = "a")]
    async fn object(&self, _unit: &mut dyn Unit) -> Done {
        Ok(())
    }
}

/// `within` would lose its mark, so the error must not advise that.
#[distributed_lock(key = "a", once = "forever", on_interrupted = "refuse", ignore(_tx))]
async fn with_an_effect(_tx: &mut DbTx<'_>) -> Done {
    start_effect();
    Ok(())
}

#[distributed_lock(key = "account:<id>")]
async fn executor(id: u64, _db: impl driver::PgExecutor<'_>) -> Done {
    Ok(())
}

fn main() {}
