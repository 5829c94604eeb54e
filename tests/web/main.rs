//! The handlers of the web examples, called over real TCP connections, with a real Redis behind them.
//!
//! Every case in [`cases`] runs on both frameworks. Half of them test what happens to a handler when its client disconnects, with FIN (a
//! normal close) or with RST.

#[path = "../../examples/actix_handler.rs"]
mod actix_app;
#[expect(
    dead_code,
    reason = "its main and its demonstration are for people; the tests start it themselves"
)]
#[path = "../../examples/axum_handler.rs"]
mod axum_app;

mod actix;
mod advice;
mod axum;
mod bank;
mod browser;
mod cases;
mod client;
mod current_manager;
mod dashboard;
mod dashboard_scans;
mod error_texts;
mod failed_release;
mod forms;
mod forms_actix;
mod forms_axum;
mod idempotency;
mod idempotency_bodies;
mod idempotency_extractor;
mod idempotency_failures;
mod idempotency_half_way;
mod idempotency_interrupted;
mod idempotency_marks;
mod idempotency_places;
mod idempotency_retries;
mod idempotency_settings;
mod idempotency_site;
mod idempotency_users;
mod idempotency_waiting;
mod layers;
mod libraries;
mod nested_waits;
mod once_cookies;
mod once_declines;
mod once_drop_in;
mod once_outputs;
mod once_refusals;
mod opaque_errors;
mod paid_once;
mod real_keys;
mod responded;
#[path = "../pages/service_page/mod.rs"]
mod service_page;
mod serving;
mod shutdown;
mod site;
