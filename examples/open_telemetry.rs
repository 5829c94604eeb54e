//! Locked calls as OpenTelemetry spans inside the span of their request. They are sent by OTLP to a small collector in this program, which
//! prints them.
//!
//! ```text
//! cargo run -p examples --features observability --example open_telemetry
//! ```
//!
//! In your service, leave out `collect` and the endpoint, and set `OTEL_EXPORTER_OTLP_ENDPOINT` to your collector.

use std::error::Error;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::time::Duration;

use lockruntime::{LockError, LockManager, distributed_lock};
use opentelemetry::trace::TracerProvider;
use opentelemetry_otlp::{Protocol, SpanExporter, WithExportConfig};
use opentelemetry_sdk::trace::SdkTracerProvider;
use serde_json::Value;
use tracing_subscriber::layer::SubscriberExt;

#[distributed_lock(key = "boleto:<id>", mode = "queue")]
async fn pay(id: u64) -> Result<(), LockError> {
    tokio::time::sleep(Duration::from_millis(10)).await;
    Ok(())
}

/// What a service does for one request.
#[tracing::instrument]
async fn request(id: u64) -> Result<(), LockError> {
    pay(id).await
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let collector = format!("http://{}/v1/traces", listener.local_addr()?);
    std::thread::spawn(move || collect(&listener).expect("the exporter speaks OTLP"));

    let exporter = SpanExporter::builder()
        .with_http()
        .with_protocol(Protocol::HttpJson)
        .with_endpoint(collector)
        .build()?;
    let spans = SdkTracerProvider::builder()
        .with_batch_exporter(exporter)
        .build();
    let layer = tracing_opentelemetry::layer().with_tracer(spans.tracer("payments"));
    // the exporter's own HTTP client also creates spans
    let ours = tracing_subscriber::filter::Targets::new()
        .with_target("lockruntime", tracing::Level::INFO)
        .with_target("open_telemetry", tracing::Level::INFO);
    let subscriber = tracing_subscriber::registry().with(ours).with(layer);
    tracing::subscriber::set_global_default(subscriber)?;

    LockManager::memory().install()?;
    let (one, other) = tokio::join!(request(42), request(42));
    one.and(other)?;
    // sends the remaining spans
    tokio::task::spawn_blocking(move || spans.shutdown()).await??;
    Ok(())
}

/// A minimal collector for OTLP over HTTP.
fn collect(listener: &TcpListener) -> Result<(), Box<dyn Error>> {
    for stream in listener.incoming() {
        let mut stream = BufReader::new(stream?);
        let mut length = 0;
        loop {
            let mut line = String::new();
            stream.read_line(&mut line)?;
            match line.trim().split_once(':') {
                Some((name, value)) if name.eq_ignore_ascii_case("content-length") => {
                    length = value.trim().parse()?;
                }
                None if line.trim().is_empty() => break,
                _ => {}
            }
        }
        let mut body = vec![0; length];
        stream.read_exact(&mut body)?;
        show(&serde_json::from_slice(&body)?);
        let response = "HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: 2\r\n\
                      connection: close\r\n\r\n{}";
        stream.get_mut().write_all(response.as_bytes())?;
    }
    Ok(())
}

#[expect(clippy::print_stdout, reason = "the program shows what happens")]
fn show(request: &Value) {
    let list = |value: &Value, name: &str| {
        let list = value.get(name).and_then(Value::as_array);
        list.cloned().unwrap_or_default()
    };
    let resources = list(request, "resourceSpans").into_iter();
    let scopes = resources.flat_map(|resource| list(&resource, "scopeSpans"));
    for span in scopes.flat_map(|scope| list(&scope, "spans")) {
        let text = |name: &str| span.get(name).and_then(Value::as_str).unwrap_or_default();
        let inside = if text("parentSpanId").is_empty() {
            "a span"
        } else {
            "inside of it"
        };
        let fields = list(&span, "attributes").into_iter().filter_map(|field| {
            let name = field.get("key")?.as_str()?;
            let shown = ["key", "mode", "outcome", "wait", "hold", "fencing_token"];
            // {"stringValue": "…"} or {"doubleValue": …}
            let value = field.get("value")?.as_object()?.values().next()?;
            shown.contains(&name).then(|| format!("{name}={value}"))
        });
        let fields: Vec<_> = fields.collect();
        println!("collector: {inside}: {} {}", text("name"), fields.join(" "));
    }
}
