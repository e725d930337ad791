//! Tests with real nodes. `palisade_testkit::live` starts them.

mod admin;
mod api;
mod cli;
mod faults;
mod fences;
mod locks;
mod security;
mod watches;
