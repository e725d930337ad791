//! Tests what a node serves over HTTP: the API, health checks, metrics and the console.

mod batches;
mod check;
mod console_api;
mod health;
mod http;
mod http_copies;
mod metrics;
mod releases;
