//! Tools for tests and benchmarks. The product doesn't contain this crate.
//!
//! - `cluster` runs nodes as real processes, which a test can kill or pause. [`process`] runs a single one.
//! - `live` starts such a cluster for a test, and has the clients that talk to it.
//! - `sim` runs a whole cluster with clients on a simulated network, clock and disk.
//! - `history` checks what happened in a simulation or on real processes, with the simple lock table in `model`.
//! - [`measure`] records latencies and the resources that processes use.

#[cfg(feature = "simulation")]
pub mod cluster;
#[cfg(feature = "simulation")]
pub mod history;
#[cfg(feature = "simulation")]
pub mod live;
pub mod measure;
#[cfg(feature = "simulation")]
pub mod model;
pub mod process;
#[cfg(feature = "simulation")]
pub mod sim;

/// Lets `cargo test` compile the code in the client's README. It is in this crate because that code needs both the
/// client and the fence library. The script `clients/rust/package` also runs the code.
#[cfg(all(doctest, feature = "simulation"))]
#[doc = include_str!("../../client/README.md")]
struct ClientReadme;
