//! Tests the client with a fake node, whose responses each test chooses. The connections are real. Leases use a manual clock
//! that the test advances, while timeouts of requests use real time. Read `fake.rs` first: it has the helpers of all tests.

mod admin;
mod batching;
mod cases;
mod checks;
mod deadlines;
mod elections;
mod ending;
mod exactly_once;
mod fake;
mod guard_sets;
mod holders;
mod large_frames;
mod leader_probe;
mod lease;
mod replace;
mod service;
mod storm;
mod waits;
