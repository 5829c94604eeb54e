//! Events, spans, metrics, and the files for Grafana and Prometheus.

mod alerts;
mod cut_off;
mod deadlocks;
mod events;
mod metrics;
mod mismatches;
mod mistakes;
mod ops_files;
mod outages;
mod redaction;
mod silent_mistakes;
mod skipped;
mod spans;
