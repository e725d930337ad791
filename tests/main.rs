//! The integration tests that need only the Rust toolchain. Rust tests that need other programs are separate targets, below
//! `tests/suites`.
#![allow(clippy::unwrap_used, reason = "a failed test may panic")]

mod admin;
mod cli;
mod console_api;
mod faults;
mod fences;
mod formats;
mod health;
mod http;
mod http_copies;
mod live;
mod model;
mod security;
mod table;
mod tidy;
mod watches;
