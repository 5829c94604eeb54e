//! Whatever compiles as `impl IntoResponse` or `impl Responder` under a plain lock compiles with
//! `once`, and is replayed.

use std::borrow::Cow;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use lockruntime::web::RunToEnd;
use lockruntime::{LockError, LockManager, OnInterrupted, distributed_lock};
use serde::{Deserialize, Serialize};

/// A service's own response, which can be stored as a value unless `T` is a reference.
#[derive(Serialize, Deserialize)]
struct Envelope<T> {
    data: T,
}

/// Makes a test for each body, which is the output of a handler, and the `Ok` of two others.
macro_rules! handlers {
    ($response:ident: $($name:ident: $body:expr;)*) => {$(
        #[actix_web::test]
        async fn $name() {
            static RUNS: AtomicU32 = AtomicU32::new(0);

            async fn unlocked() -> impl $response {
                $body
            }
            #[distributed_lock(key = "bare", once = "1h", on_interrupted = "run")]
            async fn bare() -> impl $response {
                RUNS.fetch_add(1, SeqCst);
                $body
            }
            #[distributed_lock(key = "ok", once = "1h", on_interrupted = "run")]
            async fn ok() -> Result<impl $response, LockError> {
                RUNS.fetch_add(1, SeqCst);
                Ok($body)
            }
            #[distributed_lock(key = "or-else", once = "1h", on_interrupted = "run", or_else = |_| Ok($body))]
            async fn or_else() -> Result<impl $response, LockError> {
                RUNS.fetch_add(1, SeqCst);
                Ok($body)
            }
            let locks = LockManager::memory();
            let expected = send(&locks, unlocked).await;
            for _ in 0..2 {
                assert_eq!(send(&locks, bare).await, expected);
                assert_eq!(send(&locks, ok).await, expected);
                assert_eq!(send(&locks, or_else).await, expected);
            }
            assert_eq!(RUNS.load(SeqCst), 3);
        }
    )*};
}

mod axum {
    use ::axum::body::{Body, Bytes, to_bytes};
    use ::axum::handler::Handler;
    use ::axum::http::{Request, StatusCode, header};
    use ::axum::response::{AppendHeaders, Html, IntoResponse, Redirect, Response};
    use ::axum::{Json, Router};
    use tower_service::Service;

    use super::*;

    impl<T: Serialize> IntoResponse for Envelope<T> {
        fn into_response(self) -> Response {
            Json(self).into_response()
        }
    }

    async fn send<T: 'static>(locks: &LockManager, handler: impl Handler<T, ()>) -> String {
        let mut app = Router::new()
            .fallback(handler)
            .layer(RunToEnd::new(locks.clone()));
        let response = app.call(Request::new(Body::empty())).await.unwrap();
        let (head, body) = response.into_parts();
        let mut headers: Vec<_> = head.headers.iter().map(|it| format!("{it:?}")).collect();
        headers.sort();
        let body = to_bytes(body, usize::MAX).await.unwrap();
        format!("{} {headers:?} {body:?}", head.status)
    }

    handlers! { IntoResponse:
        text: "paid";
        string: "paid".to_owned();
        cow: Cow::Borrowed("paid");
        slice: &b"paid"[..];
        array: b"paid";
        bytes: Bytes::from("paid");
        vector: vec![1_u8];
        status_and_text: (StatusCode::CREATED, "paid");
        html: Html("<p>paid</p>");
        headers_and_string: ([("x-a", "b")], "paid".to_owned());
        status_headers_and_text: (StatusCode::CREATED, [(header::LOCATION, "/1")], "paid");
        appended_headers: (AppendHeaders([("x-a", "b"), ("x-a", "c")]), "paid");
        json_with_text: Json(["paid"]);
        redirect: Redirect::to("/1");
        result: Ok::<_, (StatusCode, &'static str)>("paid");
        result_with_serde: Ok::<_, &'static str>("paid".to_owned());
        own_type: Envelope { data: 1 };
        own_type_with_text: Envelope { data: "paid" };
    }

    #[tokio::test]
    async fn a_hidden_type_that_can_be_read_back_is_stored_as_its_value() {
        #[distributed_lock(key = "value", once = "1h", on_interrupted = "run")]
        async fn pay() -> Result<impl IntoResponse, LockError> {
            Ok(Envelope { data: 1 })
        }
        let locks = LockManager::memory();
        send(&locks, pay).await;
        let request = locks.lock("value").once(Duration::from_secs(60));
        let request = request.on_interrupted(OnInterrupted::Run);
        let stored = request
            .run(async || Ok::<_, ()>(Envelope { data: 0 }))
            .await;
        assert_eq!(stored.unwrap().unwrap().value.data, 1);
    }

    #[tokio::test]
    async fn a_response_that_would_be_read_as_a_value_is_not_replayed() {
        #[derive(Serialize, Deserialize)]
        struct Created {
            #[serde(skip_deserializing)]
            id: u64,
        }
        impl IntoResponse for Created {
            fn into_response(self) -> Response {
                Json(self).into_response()
            }
        }
        #[distributed_lock(key = "created", once = "1h", on_interrupted = "run")]
        async fn create() -> Result<impl IntoResponse, LockError> {
            Ok(Created { id: 7 })
        }
        let locks = LockManager::memory();
        assert!(send(&locks, create).await.starts_with("200"));
        assert!(send(&locks, create).await.contains("lock-no-result"));
    }
}

mod actix {
    use actix_web::body::BoxBody;
    use actix_web::http::StatusCode;
    use actix_web::test::{TestRequest, call_service, init_service, read_body};
    use actix_web::web::{self, Json, Redirect};
    use actix_web::{App, Either, Handler, HttpRequest, HttpResponse, Responder};

    use super::*;

    impl<T: Serialize> Responder for Envelope<T> {
        type Body = BoxBody;

        fn respond_to(self, _: &HttpRequest) -> HttpResponse {
            HttpResponse::Ok().json(self)
        }
    }

    async fn send(locks: &LockManager, handler: impl Handler<(), Output: Responder>) -> String {
        let app = App::new().default_service(web::to(handler));
        let app = init_service(app.wrap(RunToEnd::new(locks.clone()))).await;
        let response = call_service(&app, TestRequest::default().to_request()).await;
        let status = response.status();
        let mut headers: Vec<_> = response
            .headers()
            .iter()
            .map(|it| format!("{it:?}"))
            .collect();
        headers.sort();
        format!("{status} {headers:?} {:?}", read_body(response).await)
    }

    handlers! { Responder:
        text: "paid";
        string: "paid".to_owned();
        cow: Cow::Borrowed("paid");
        slice: &b"paid"[..];
        option: Some("paid");
        nested_options: Some(Some(&b"paid"[..]));
        text_and_status: ("paid", StatusCode::CREATED);
        customized: "paid".customize().insert_header(("x-a", "b"));
        json_with_text: Json(["paid"]);
        either: Either::<&str, String>::Left("paid");
        redirect: Redirect::to("/1").see_other();
        builder: HttpResponse::Created();
        own_type: Envelope { data: 1 };
        own_type_with_text: Envelope { data: "paid" };
    }
}
