//! Tests what a node serves over HTTP: the API, health checks, metrics and the console.

mod batches;
mod check;
mod console_api;
mod health;
mod http;
mod http_copies;
mod late_body;
mod lock_sets;
mod metrics;
mod observers;
mod releases;
