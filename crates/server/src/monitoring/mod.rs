//! What operators see: metrics, the findings of `palisade doctor`, and the measurements and reports behind them.
//!
//! These modules only count, store and evaluate what the layers above pass to them. They never contact another node.

pub(crate) mod handshakes;
pub(crate) mod health;
pub(crate) mod metrics;
pub(crate) mod process_health;
pub(crate) mod rejections;
pub(crate) mod repeated_runs;
pub(crate) mod vitals;
