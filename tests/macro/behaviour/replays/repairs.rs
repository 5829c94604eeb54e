//! A repair after a careless deploy makes the test pass, unless it serves another request.

use lockruntime::{
    FingerprintMatch, LockError, LockManager, RequestFingerprint, ResultLookup, distributed_lock,
};

use super::{IN_CI, RECORDING, assert_fails, call_bank, replay};

#[distributed_lock(key = "invoice", once = "forever", on_interrupted = "run", fingerprint = (user, cents), result_name = "charge")]
async fn charge_earlier(user: u8, cents: u64) -> Result<u64, LockError> {
    call_bank()
}

#[distributed_lock(key = "invoice", once = "forever", on_interrupted = "run", fingerprint = (user, cents, currency))]
async fn charge(user: u8, cents: u64, currency: &str) -> Result<u64, LockError> {
    call_bank()
}

#[derive(Clone, Copy, PartialEq)]
enum Flaw {
    None,
    ServesNobody,
    IgnoresFingerprint,
    IgnoresCurrency,
}

async fn repair(flaw: Flaw, user: u8, currency: &str) -> Result<u64, LockError> {
    let refusal = match charge(user, 990, currency).await {
        Err(refusal) => refusal,
        paid => return paid,
    };
    let ResultLookup::Found(found) = LockManager::memory().result("invoice").await? else {
        return Err(refusal);
    };
    let old_form = RequestFingerprint::of(&(user, 990));
    let is_same = found.compare_fingerprint(&old_form)? == FingerprintMatch::Same;
    let is_retry = match flaw {
        Flaw::None => is_same && currency == "USD",
        Flaw::ServesNobody => false,
        Flaw::IgnoresFingerprint => currency == "USD",
        Flaw::IgnoresCurrency => is_same,
    };
    found.value.filter(|_| is_retry).ok_or(refusal)
}

async fn check_repair(flaw: Flaw) {
    let test = replay(7);
    test.check(async || repair(flaw, 5, "USD").await).await;
    test.refuses(async || repair(flaw, 6, "USD").await).await;
    test.refuses(async || repair(flaw, 5, "EUR").await).await;
}

staged! { fn a_repair_passes_if_it_serves_only_the_retry():
    RECORDING => {
        replay(7).check(async || charge_earlier(5, 990).await).await;
        let way_out = &["the fingerprint has changed", "Add the repair"];
        assert_fails(replay(7).check(async || charge(5, 990, "USD").await), way_out).await;
        assert_fails(check_repair(Flaw::ServesNobody), way_out).await;
        check_repair(Flaw::None).await;
    }
    IN_CI => {
        check_repair(Flaw::None).await;
        for flaw in [Flaw::IgnoresFingerprint, Flaw::IgnoresCurrency] {
            assert_fails(check_repair(flaw), &["the repair serves the result in line 4"]).await;
        }
    }
}

staged! { fn a_repair_needs_refuses_and_a_sample_that_returns_its_result():
    RECORDING => {
        replay(7).check(async || charge_earlier(5, 990).await).await;
        let retry = async || repair(Flaw::IgnoresFingerprint, 5, "USD").await;
        assert_fails(async { replay(7).check(retry).await }, &["call `refuses`"]).await;

        let test = replay(7);
        assert_fails(test.check(async || retry().await.ok()), &["`Result`"]).await;
        let hidden = async || repair(Flaw::IgnoresFingerprint, 6, "USD").await.ok();
        assert_fails(test.refuses(hidden), &["return the repair's `Result`"]).await;
    }
}

staged! { fn an_ok_around_a_refusal_is_no_repair():
    RECORDING => {
        replay(7).check(async || charge_earlier(5, 990).await).await;
        let refused = async || repair(Flaw::ServesNobody, 5, "USD").await;
        let changed = &["the fingerprint has changed"];
        let limit = std::time::Duration::from_secs(60);
        let timed = async || tokio::time::timeout(limit, refused()).await;
        assert_fails(replay(7).check(timed), changed).await;
        let handler = async || Ok::<_, ()>(refused().await.map_or(500, |_| 200));
        assert_fails(replay(7).check(handler), changed).await;
    }
}
