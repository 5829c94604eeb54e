//! An `Ok` with a status of 400 or more isn't stored if its function has declared that it did
//! nothing.

use std::assert_matches;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

use actix_web::{HttpResponse, Responder, http::StatusCode as ActixStatus, test::TestRequest};
use axum::Json;
use axum::body::Body;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use lockruntime::{LockError, LockManager, distributed_lock, start_effect};
use tests::lookups::Lookups;
use tokio::sync::Notify;

const DECLINED: StatusCode = StatusCode::PAYMENT_REQUIRED;

fn status_of_axum(response: impl IntoResponse) -> u16 {
    response.into_response().status().as_u16()
}

fn status_of_actix(response: impl Responder) -> u16 {
    let request = TestRequest::default().to_http_request();
    response.respond_to(&request).status().as_u16()
}

/// Checks a handler of this type, whose bank declines every status but 200.
macro_rules! check {
    ($status_of:ident, $output:ty, |$status:ident: $kind:ty| $respond:expr) => {{
        #[distributed_lock(key = "pay", once = "forever", on_interrupted = "refuse", ignore(code))]
        async fn pay(code: u16) -> Result<$output, LockError> {
            let effect = start_effect();
            if code != 200 {
                effect.did_not_happen();
            }
            let $status = <$kind>::from_u16(code).unwrap();
            Ok($respond)
        }
        for (codes, expected) in [
            ([400, 402, 200, 402], [400, 402, 200, 200]),
            ([303, 200, 200, 200], [303; 4]),
        ] {
            let locks = LockManager::memory();
            let mut seen = Vec::new();
            for code in codes {
                seen.push($status_of(locks.scope(pay(code)).await.unwrap()));
            }
            assert_eq!(seen, expected, stringify!($output));
        }
    }};
}

#[actix_web::test]
async fn a_decline_that_was_taken_back_is_not_stored() {
    check!(status_of_axum, StatusCode, |it: StatusCode| it);
    check!(status_of_axum, (StatusCode, Json<u8>), |it: StatusCode| (
        it,
        Json(1)
    ));
    check!(status_of_axum, Response, |it: StatusCode| it
        .into_response());
    check!(status_of_actix, (String, ActixStatus), |it: ActixStatus| (
        String::new(),
        it
    ));
    check!(status_of_actix, HttpResponse, |it: ActixStatus| {
        HttpResponse::new(it)
    });
}

#[tokio::test]
async fn a_decline_behind_impl_trait_is_not_stored() {
    #[distributed_lock(key = "pay", once = "forever", on_interrupted = "run", ignore(status))]
    async fn pay(status: StatusCode) -> Result<impl IntoResponse, LockError> {
        start_effect().did_not_happen();
        Ok((status, "text"))
    }
    let locks = LockManager::memory();
    for (status, expected) in [(DECLINED, 402), (StatusCode::OK, 200), (DECLINED, 200)] {
        assert_eq!(status_of_axum(locks.scope(pay(status)).await), expected);
    }
}

#[tokio::test]
async fn a_strangers_403_before_any_effect_does_not_lock_the_owner_out() {
    #[distributed_lock(key = "pay", once = "forever", on_interrupted = "refuse", fingerprint = user)]
    async fn pay(user: u64) -> Result<StatusCode, LockError> {
        if user != 7 {
            return Ok(StatusCode::FORBIDDEN);
        }
        start_effect();
        Ok(StatusCode::OK)
    }
    let locks = LockManager::memory();
    assert_eq!(locks.scope(pay(8)).await.unwrap(), 403);
    assert_eq!(locks.scope(pay(7)).await.unwrap(), 200);
    assert_matches!(
        locks.scope(pay(8)).await,
        Err(LockError::OtherRequest { .. })
    );
}

/// Takes its own effect back, does the `work`, and declines.
#[distributed_lock(
    key = "pay",
    once = "1h",
    on_interrupted = "refuse",
    ignore(work),
    allow(expiring_mark)
)]
async fn decline_after(work: impl Future<Output = ()>) -> Result<StatusCode, LockError> {
    start_effect().did_not_happen();
    work.await;
    Ok(DECLINED)
}

/// Whether the call's 402 is stored. Either way, it must leave no mark.
async fn is_stored(call: impl Future<Output = Result<StatusCode, LockError>>) -> bool {
    let locks = LockManager::memory();
    assert_eq!(locks.scope(call).await.unwrap(), DECLINED);
    assert_eq!(locks.mark_ttl("pay").await.unwrap(), None);
    locks.result_ttl("pay").await.unwrap().is_some()
}

#[tokio::test]
async fn an_error_status_is_stored_while_one_effect_is_left() {
    assert!(!is_stored(decline_after(async {})).await);
    assert!(is_stored(decline_after(async { drop(start_effect()) })).await);
}

#[tokio::test]
async fn a_function_that_need_not_declare_its_work_stores_its_error_status() {
    #[distributed_lock(key = "pay", once = "1h", on_interrupted = "run")]
    async fn runs() -> Result<StatusCode, LockError> {
        Ok(DECLINED)
    }
    #[distributed_lock(
        key = "pay",
        once = "1h",
        on_interrupted = "refuse",
        allow(effect_in_helper, expiring_mark)
    )]
    async fn has_helper() -> Result<StatusCode, LockError> {
        Ok(DECLINED)
    }
    assert!(is_stored(runs()).await);
    assert!(is_stored(has_helper()).await);
}

#[tokio::test]
async fn an_inner_effect_counts_as_work_unless_it_was_taken_back() {
    #[distributed_lock(
        key = "fee",
        once = "1h",
        on_interrupted = "refuse",
        fingerprint = false,
        allow(expiring_mark)
    )]
    async fn charge_fee(pays: bool, succeeds: bool) -> anyhow::Result<()> {
        let effect = start_effect();
        if !pays {
            effect.did_not_happen();
        }
        anyhow::ensure!(succeeds);
        Ok(())
    }
    #[distributed_lock(
        key = "between",
        once = "1h",
        on_interrupted = "run",
        fingerprint = false
    )]
    async fn between(pays: bool, succeeds: bool) -> anyhow::Result<()> {
        charge_fee(pays, succeeds).await
    }
    for (pays, succeeds) in [(true, true), (true, false), (false, true), (false, false)] {
        let direct = async { drop(charge_fee(pays, succeeds).await) };
        let deep = async { drop(between(pays, succeeds).await) };
        let spawned = async {
            let task = LockManager::current()
                .unwrap()
                .scope(charge_fee(pays, succeeds));
            drop(tokio::spawn(task).await.unwrap());
        };
        assert_eq!(is_stored(decline_after(direct)).await, pays);
        assert_eq!(is_stored(decline_after(deep)).await, pays);
        assert_eq!(is_stored(decline_after(spawned)).await, pays);
    }
}

#[tokio::test]
async fn an_interrupted_inner_call_counts_as_work() {
    static STARTED: Notify = Notify::const_new();

    #[distributed_lock(key = "fee", once = "1h", on_interrupted = "run")]
    async fn charge_fee() -> Result<(), LockError> {
        STARTED.notify_one();
        std::future::pending().await
    }
    let cancel = async {
        tokio::select! {
            _ = charge_fee() => panic!("the fee has no end"),
            () = STARTED.notified() => {}
        }
    };
    assert!(is_stored(decline_after(cancel)).await);
}

#[tokio::test]
async fn a_decline_keeps_the_mark_of_an_earlier_attempt() {
    static RUNS: AtomicU32 = AtomicU32::new(0);

    #[distributed_lock(key = "pay", once = "1h", on_interrupted = "run")]
    async fn pay() -> anyhow::Result<StatusCode> {
        let effect = start_effect();
        anyhow::ensure!(RUNS.fetch_add(1, SeqCst) > 0, "the bank didn't answer");
        effect.did_not_happen();
        Ok(DECLINED)
    }
    let locks = LockManager::memory();
    locks.scope(pay()).await.unwrap_err();
    assert_eq!(locks.scope(pay()).await.unwrap(), DECLINED);
    assert!(locks.mark_ttl("pay").await.unwrap().is_some());
}

#[tokio::test]
async fn a_response_that_is_dropped_while_its_body_is_read_follows_the_same_rule() {
    static RESPONDED: Notify = Notify::const_new();

    #[distributed_lock(
        key = "pay",
        once = "1h",
        on_interrupted = "refuse",
        ignore(pays),
        allow(expiring_mark)
    )]
    async fn pay(pays: bool) -> Result<Response, LockError> {
        if pays {
            start_effect();
        }
        RESPONDED.notify_one();
        let endless = stream::pending::<std::io::Result<String>>();
        Ok((DECLINED, Body::from_stream(endless)).into_response())
    }
    for pays in [false, true] {
        let locks = LockManager::memory();
        tokio::select! {
            _ = locks.scope(pay(pays)) => panic!("the body has no end"),
            () = RESPONDED.notified() => {}
        }
        locks.lock("pay").run(async || {}).await.unwrap();
        assert_eq!(locks.result_ttl("pay").await.unwrap().is_some(), pays);
        assert_eq!(locks.mark_ttl("pay").await.unwrap(), None);
    }
}
