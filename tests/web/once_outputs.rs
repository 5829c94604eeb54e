//! `once` takes what handlers return. The second call gets the same response, and a status that invites a retry counts as an error.
//! Without a `Result`, so does any status from 400 on.

use std::sync::atomic::{AtomicU32, Ordering};

use lockruntime::{LockError, LockManager, distributed_lock};
use serde::{Deserialize, Serialize};
use tests::lookups::Lookups;

#[derive(Debug, Serialize, Deserialize)]
struct Receipt {
    run: u32,
}

#[derive(Default)]
struct Bank(AtomicU32);

impl Bank {
    fn pay(&self) -> Receipt {
        let run = self.0.fetch_add(1, Ordering::SeqCst) + 1;
        Receipt { run }
    }
}

/// Status, sorted headers and body.
type Seen = (u16, Vec<String>, Vec<u8>);

/// Calls a handler twice with each status.
macro_rules! check {
    ($handler:ident, $($status:literal => $runs:literal),+) => {$({
        let (locks, bank, status) = (LockManager::memory(), Bank::default(), StatusCode::from_u16($status).unwrap());
        let first = seen(locks.scope($handler(&bank, status)).await).await;
        let second = seen(locks.scope($handler(&bank, status)).await).await;
        let name = stringify!($handler);
        assert_eq!((first.0, second.0), ($status, $status), "{name}");
        assert_eq!(bank.0.load(Ordering::SeqCst), $runs, "{name} with {status}");
        assert!($runs == 2 || first == second, "{name}: {first:?} and {second:?}");
        assert_eq!(locks.mark_ttl("pay").await.unwrap(), None, "{name} with {status}");
    })+};
}

/// Handlers with `once`, which get a bank and a status.
macro_rules! handlers {
    ($($name:ident $(($($more:tt)*))? [$($output:tt)*] |$bank:pat_param, $status:pat_param| $body:expr;)*) => {$(
        #[distributed_lock(key = "pay", once = "24h", on_interrupted = "run", fingerprint = false, $($($more)*)?)]
        async fn $name($bank: &Bank, $status: StatusCode) -> $($output)* {
            $body
        }
    )*};
}

mod axum {
    use std::convert::Infallible;

    use ::axum::Json;
    use ::axum::body::Body;
    use ::axum::http::StatusCode;
    use ::axum::response::{Html, IntoResponse, Response};
    use futures_util::{StreamExt, stream};

    use super::*;

    async fn seen(response: impl IntoResponse + Send) -> Seen {
        let (head, body) = response.into_response().into_parts();
        let mut headers: Vec<_> = head
            .headers
            .iter()
            .map(|header| format!("{header:?}"))
            .collect();
        headers.sort();
        let body = ::axum::body::to_bytes(body, usize::MAX).await.unwrap();
        (head.status.as_u16(), headers, body.into())
    }

    /// A body of unknown length, whose pieces aren't ready at once.
    fn slowly(run: u32, pieces: usize) -> Body {
        Body::from_stream(stream::iter(0..pieces).then(move |_| async move {
            tokio::task::yield_now().await;
            Ok::<_, Infallible>(vec![u8::try_from(run - 1).unwrap(); 1_024])
        }))
    }

    handlers! {
        json [Result<Json<Receipt>, LockError>] |bank, _| Ok(Json(bank.pay()));
        status_with_json [Result<(StatusCode, Json<Receipt>), LockError>] |bank, status| Ok((status, Json(bank.pay())));
        bare_json (or_else = |_| (StatusCode::CONFLICT, Json(Receipt { run: 0 }))) [(StatusCode, Json<Receipt>)] |bank, status| (status, Json(bank.pay()));
        text [(StatusCode, String)] |bank, status| (status, format!("{:?}", bank.pay()));
        alone [StatusCode] |bank, status| (bank.pay(), status).1;
        alone_in_result [Result<StatusCode, StatusCode>] |bank, status| Ok((bank.pay(), status).1);
        whole [Response] |bank, status| (status, [("location", "/receipts/1")], Json(bank.pay())).into_response();
        streamed [Result<Response, LockError>] |bank, status| Ok((status, slowly(bank.pay().run, 256)).into_response());
        opaque [impl IntoResponse] |bank, status| (status, [("x-a", "1")], Html(format!("{:?}", bank.pay())));
        opaque_or_else (or_else = |_| StatusCode::CONFLICT, release = "background") [impl IntoResponse] |bank, status| (status, Json(bank.pay()));
        opaque_in_result [Result<impl IntoResponse, LockError>] |bank, status| Ok((status, [("x-a", "1")], Json(bank.pay())));
        opaque_value [Result<impl IntoResponse, LockError>] |bank, _| Ok(format!("{:?}", bank.pay()));
        too_large [Response] |bank, status| (status, slowly(bank.pay().run, 257)).into_response();
    }

    async fn all_forms() {
        check!(json, 200 => 1);
        check!(status_with_json, 201 => 1, 402 => 1, 429 => 2, 502 => 2);
        check!(bare_json, 201 => 1, 402 => 2, 502 => 2);
        check!(text, 201 => 1, 303 => 1, 400 => 2, 502 => 2);
        check!(alone, 204 => 1, 403 => 2, 502 => 2);
        check!(alone_in_result, 204 => 1, 403 => 1, 502 => 2);
        check!(whole, 201 => 1, 404 => 2, 409 => 2, 502 => 2);
        check!(streamed, 200 => 1, 502 => 2);
        check!(opaque, 201 => 1, 402 => 2, 502 => 2);
        check!(opaque_or_else, 201 => 1);
        check!(opaque_in_result, 201 => 1, 402 => 1, 502 => 2);
        check!(opaque_value, 200 => 1);
    }

    #[tokio::test]
    async fn every_form_of_response_is_replayed() {
        // in a task, because axum needs handlers that are `Send`
        tokio::spawn(all_forms()).await.unwrap();
    }

    #[tokio::test]
    async fn a_body_beyond_the_limit_reaches_its_client_and_counts_as_done() {
        let (locks, bank) = (LockManager::memory(), Bank::default());
        let first = seen(locks.scope(too_large(&bank, StatusCode::OK)).await).await;
        assert_eq!((first.0, first.2.len()), (200, 257 * 1_024));
        assert_eq!(
            locks.scope(too_large(&bank, StatusCode::OK)).await.status(),
            500
        );
        assert_eq!(bank.0.load(Ordering::SeqCst), 1);
    }

    #[tokio::test]
    async fn a_hidden_type_with_serialize_is_stored_as_its_value() {
        let locks = LockManager::memory();
        drop(
            locks
                .scope(opaque_value(&Bank::default(), StatusCode::OK))
                .await,
        );
        let stored = locks
            .lock("pay")
            .once(std::time::Duration::from_secs(60))
            .on_interrupted(lockruntime::OnInterrupted::Run);
        let stored = stored.run(async || Ok::<_, ()>(String::new())).await;
        assert_eq!(stored.unwrap().unwrap().value, "Receipt { run: 1 }");
    }
}

mod actix {
    use actix_web::http::StatusCode;
    use actix_web::test::TestRequest;
    use actix_web::web::Json;
    use actix_web::{HttpRequest, HttpResponse, Responder};

    use super::*;

    async fn seen(response: impl Responder) -> Seen {
        let response = response.respond_to(&TestRequest::default().to_http_request());
        let (head, body) = response.map_into_boxed_body().into_parts();
        let mut headers: Vec<_> = head
            .headers()
            .iter()
            .map(|header| format!("{header:?}"))
            .collect();
        headers.sort();
        let body = actix_web::body::to_bytes(body).await.unwrap();
        (head.status().as_u16(), headers, body.into())
    }

    handlers! {
        json [actix_web::Result<Json<Receipt>>] |bank, _| Ok(Json(bank.pay()));
        json_with_status [Result<(Json<Receipt>, StatusCode), LockError>] |bank, status| Ok((Json(bank.pay()), status));
        whole [HttpResponse] |bank, status| HttpResponse::build(status).insert_header(("x-a", "1")).json(bank.pay());
        whole_in_result [actix_web::Result<HttpResponse>] |bank, status| Ok(HttpResponse::build(status).json(bank.pay()));
        alone [impl Responder] |bank, status| (bank.pay(), HttpResponse::build(status)).1;
        opaque [impl Responder] |bank, status| Json(bank.pay()).customize().with_status(status).insert_header(("x-a", "1"));
        opaque_in_result [actix_web::Result<impl Responder>] |bank, status| Ok((Json(bank.pay()), status));
    }

    #[actix_web::test]
    async fn every_form_of_response_is_replayed() {
        check!(json, 200 => 1);
        check!(json_with_status, 201 => 1, 502 => 2);
        check!(whole, 201 => 1, 404 => 2, 429 => 2, 502 => 2);
        check!(whole_in_result, 201 => 1, 502 => 2);
        check!(alone, 204 => 1, 403 => 2, 502 => 2);
        check!(opaque, 201 => 1, 402 => 2, 502 => 2);
        check!(opaque_in_result, 201 => 1, 402 => 1, 502 => 2);
    }

    struct Path;

    impl Responder for Path {
        type Body = String;

        fn respond_to(self, request: &HttpRequest) -> HttpResponse<String> {
            HttpResponse::with_body(StatusCode::OK, request.path().to_owned())
        }
    }

    #[actix_web::test]
    async fn a_responder_gets_the_request_of_its_handler() {
        #[distributed_lock(key = "pay", once = "24h", on_interrupted = "run", ignore(_request))]
        async fn pay(_request: HttpRequest) -> impl Responder {
            Path
        }
        let request = TestRequest::with_uri("/boletos/42").to_http_request();
        assert_eq!(
            seen(LockManager::memory().scope(pay(request)).await)
                .await
                .2,
            b"/boletos/42"
        );
    }
}
