//! The integration tests that need only the Rust toolchain. Tests that need other programs are below `tests/suites`.
#![allow(clippy::unwrap_used, reason = "a failed test may panic")]

mod cluster;
mod formats;
mod fuzz;
mod model;
mod tidy;
