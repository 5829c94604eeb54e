//! Other tools' placeholders are literal text, so each of these keys is rejected.
//! Mistakes: 15.

#![allow(unused_variables)]

use lockruntime::{LockError, distributed_lock, key};

type Answer = Result<(), LockError>;

struct Path<T>(T);

#[distributed_lock(key = "boleto:#id")]
async fn spring(Path(id): Path<u64>) -> Answer {
    Ok(())
}

#[distributed_lock(key = "boleto:${id}")]
async fn filled_in(id: u64) -> Answer {
    Ok(())
}

#[distributed_lock(key = "{{ tenant }}:boleto:id")]
async fn several(tenant: &str, id: u64) -> Answer {
    Ok(())
}

#[distributed_lock(key = "boleto:%s")]
async fn unknown(number: u64, cents: u64) -> Answer {
    Ok(())
}

#[distributed_lock(key = ["a:<n>", "b:$n", "c:[n]"], with(n = id % 4))]
async fn list(id: u64) -> Answer {
    Ok(())
}

#[distributed_lock(key = "boleto:<id>", once = "1h", on_interrupted = "run", fingerprint = "#cents")]
async fn fingerprint(id: u64, cents: u64) -> Answer {
    Ok(())
}

struct Service {
    tenant: u64,
}

impl Service {
    #[distributed_lock(key = "tenant:#self.tenant")]
    async fn method(&self) -> Answer {
        Ok(())
    }
}

#[async_trait::async_trait]
trait Pay {
    async fn pay(&self, id: u64) -> Answer;
}

#[async_trait::async_trait]
impl Pay for Service {
    #[distributed_lock(key = "<self.tenant>:boleto:#p0")]
    async fn pay(&self, id: u64) -> Answer {
        Ok(())
    }
}

macro_rules! locked {
    ($key:literal, $id:ident) => {
        #[distributed_lock(key = $key)]
        async fn generated($id: u64) -> Answer {
            Ok(())
        }
    };
}

locked!("/boletos/:id", id);

fn keys(id: u64) -> [lockruntime::Key; 2] {
    [key!("boleto:#{id}"), key!("boleto:%d")]
}

// These two get other errors.
#[distributed_lock(key = "boleto:#{#id}")]
async fn expression(id: u64) -> Answer {
    Ok(())
}

#[distributed_lock(key = "boleto:#id", with(id = pair.0))]
async fn computed(pair: (u64, u64)) -> Answer {
    Ok(())
}

// An expression isn't translated, because the result could lack the tenant.
#[distributed_lock(key = "T(Tenants).current() + ':' + #day + ':' + #id")]
async fn untranslated(day: u32, id: u64) -> Answer {
    Ok(())
}

fn main() {}
