//! How the cost of a first call with `once` grows with its value, which it stores and reads back.

use std::hint::black_box;
use std::time::{Duration, Instant};

use lockruntime::{LockError, LockManager, OnInterrupted};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::bench::Bench;
use crate::statistics::{median, quartiles};
use crate::work::micros;

const CALLS_IN_A_WINDOW: usize = 100;

#[derive(Clone, Serialize, Deserialize)]
struct Receipt {
    number: u64,
    cents: u64,
    payee: String,
}

pub(crate) fn run(bench: &mut Bench) {
    let receipt = Receipt {
        number: 1_000_042,
        cents: 990,
        payee: "bakery".to_owned(),
    };
    measure(bench, "a struct", &receipt);
    measure(bench, "a text", &"x".repeat(250_000));
    measure(bench, "4,000 structs", &vec![receipt; 4_000]);
}

fn measure<T>(bench: &mut Bench, name: &str, value: &T)
where
    T: Clone + Serialize + DeserializeOwned,
{
    let serialize = || serde_json::to_string(value).expect("JSON");
    let (mut calls, mut alone) = (Vec::new(), Vec::new());
    for _ in 0..bench.windows(7) {
        // A new manager frees the results of the last window.
        let manager = LockManager::memory();
        for id in 0..CALLS_IN_A_WINDOW {
            let call = time_first_call(&manager, id, value.clone());
            calls.push(micros(bench.runtime.block_on(call)));
            let start = Instant::now();
            black_box(serialize());
            alone.push(micros(start.elapsed()));
        }
    }
    let (bytes, alone) = (serialize().len(), median(alone));
    let range = quartiles(&calls);
    let detail = format!("{range}; {bytes} bytes; serializing alone takes {alone:.1} us");
    let what = "a first call with once, in memory";
    (bench.report).row(what, name, median(calls), "us", detail, None);
}

async fn time_first_call<T>(manager: &LockManager, id: usize, value: T) -> Duration
where
    T: Serialize + DeserializeOwned,
{
    let key = format!("boleto:{id}");
    let start = Instant::now();
    let once = manager
        .lock(lockruntime::raw(&key))
        .once(Duration::from_secs(60));
    let call = once.on_interrupted(OnInterrupted::Run);
    let done = call.run(async || Ok::<_, LockError>(value)).await;
    let took = start.elapsed();
    assert!(!done.expect("it is free").expect("a value").replayed);
    took
}
