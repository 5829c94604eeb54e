//! The command that sends a request through `IdempotencyKeys`.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use lockruntime::web::IdempotencyKeys;
use lockruntime::{LockManager, OnInterrupted};
use serde_json::{Value, json};

use crate::once::DAY;

const FORM: &str = "multipart/form-data; boundary=b0undary";
const HEADERS: [(&str, &[u8]); 3] = [
    ("set-cookie", b"a=1"),
    ("set-cookie", b"b=2"),
    ("payee", b"S\xe3o Jo\xe3o"),
];

static RAN: AtomicBool = AtomicBool::new(false);

/// The status and the body of the handler's response.
fn handle(path: &str) -> (u16, Vec<u8>) {
    RAN.store(true, Ordering::SeqCst);
    let receipt = format!("paid by {} ✓", std::process::id()).into_bytes();
    match path {
        "/bytes" => (200, (0..=255).collect()),
        "/empty" => (204, Vec::new()),
        "/declined" => (402, receipt),
        "/large" => (200, vec![b'x'; 300_000]),
        _ => (201, receipt),
    }
}

/// Answers with the response, and whether the handler ran.
pub(crate) async fn post(
    manager: &LockManager,
    framework: &str,
    path: &str,
    key: &str,
    content: &str,
) -> Value {
    let (kind, content) = if path.ends_with("/form") {
        let field = "Content-Disposition: form-data; name=\"note\"";
        let form = format!("--b0undary\r\n{field}\r\n\r\n{content}\r\n--b0undary--\r\n");
        (FORM, form)
    } else {
        ("text/plain", content.to_owned())
    };
    let headers = [("idempotency-key", key), ("content-type", kind)];
    let value = match framework {
        "axum" => over_axum(manager.clone(), path, headers, content).await,
        "actix" => over_actix(manager.clone(), path, headers, content).await,
        _ => panic!("unknown framework: {framework}"),
    };
    json!({ "ran": RAN.swap(false, Ordering::SeqCst), "value": value })
}

fn describe<'a>(
    status: u16,
    headers: impl Iterator<Item = (&'a str, &'a [u8])>,
    body: &[u8],
) -> Value {
    let headers: BTreeSet<_> = headers
        .filter(|(name, _)| HEADERS.iter().any(|(known, _)| known == name))
        .map(|(name, value)| format!("{name}: {}", value.escape_ascii()))
        .collect();
    let start = body.get(..1_000).unwrap_or(body).escape_ascii().to_string();
    json!({ "status": status, "headers": headers, "length": body.len(), "body": start })
}

async fn over_axum(
    manager: LockManager,
    path: &str,
    headers: [(&str, &str); 2],
    content: String,
) -> Value {
    use axum::body::{Body, to_bytes};
    use axum::http::{Request, Response, Uri, request::Parts};
    use tower_service::Service;

    let handler = async |uri: Uri| {
        let (status, body) = handle(uri.path());
        let mut response = Response::builder().status(status);
        for (name, value) in HEADERS {
            response = response.header(name, value);
        }
        response.body(Body::from(body)).expect("a valid response")
    };
    let keys = IdempotencyKeys::per_user(manager, DAY, |_: &Parts| Some("ana".to_owned()))
        .on_interrupted(OnInterrupted::Run);
    let routes = axum::Router::new().fallback(handler).layer(keys);
    // the layer in there sees the path without its prefix
    let mut app = routes.clone().nest("/nest/{id}", routes);
    let mut request = Request::post(path);
    for (name, value) in headers {
        request = request.header(name, value);
    }
    let request = request.body(Body::from(content)).expect("a valid request");
    let Ok(response) = app.call(request).await;
    let (head, body) = response.into_parts();
    let body = to_bytes(body, usize::MAX).await.expect("a whole body");
    let headers = head.headers.iter();
    let headers = headers.map(|(name, value)| (name.as_str(), value.as_bytes()));
    describe(head.status.as_u16(), headers, &body)
}

async fn over_actix(
    manager: LockManager,
    path: &str,
    headers: [(&str, &str); 2],
    content: String,
) -> Value {
    use actix_web::http::StatusCode;
    use actix_web::{App, HttpRequest, HttpResponse, test, web};

    async fn handler(request: HttpRequest) -> HttpResponse {
        let (status, body) = handle(request.path());
        let mut response = HttpResponse::build(StatusCode::from_u16(status).expect("a status"));
        for header in HEADERS {
            response.append_header(header);
        }
        response.body(body)
    }
    let keys = IdempotencyKeys::per_user(manager, DAY, |_: &HttpRequest| Some("ana".to_owned()))
        .on_interrupted(OnInterrupted::Run);
    let app = test::init_service(App::new().default_service(web::to(handler)).wrap(keys)).await;
    let mut request = test::TestRequest::post().uri(path).set_payload(content);
    for header in headers {
        request = request.insert_header(header);
    }
    let response = test::call_service(&app, request.to_request()).await;
    let (status, headers) = (response.status().as_u16(), response.headers().clone());
    let body = test::read_body(response).await;
    let headers = headers.iter();
    let headers = headers.map(|(name, value)| (name.as_str(), value.as_bytes()));
    describe(status, headers, &body)
}
