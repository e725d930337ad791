//! Kills and pauses real nodes and clients, and checks that the cluster keeps everything that it has acknowledged. Some files
//! test limits and overload instead.
//!
//! Each file covers one topic, and `load.rs` has the background clients that several of them use. A test first checks that its
//! fault really happened, because it would prove nothing otherwise.

// Only debug builds can shorten the interval of the checks.
#[cfg(debug_assertions)]
mod damaged_log;
mod damaged_snapshot;
mod dead_waiter;
mod different_state;
mod election;
mod expired_holder;
mod grant_everywhere;
mod holders;
mod identity;
mod io_threads;
mod isolated_leader;
mod killed_leaders;
// Only debug builds can lower the size limit.
#[cfg(debug_assertions)]
mod large_entries;
mod late_binds;
mod late_release;
mod limits;
pub(crate) mod load;
mod long_queue;
mod lost_data;
mod lost_entries;
mod next_leader;
mod one_frame;
mod overload;
mod panicked_log;
mod paused_leader;
mod power_loss;
mod repeats;
mod replicated_limits;
mod restarted;
mod scheduler;
mod second_cluster;
mod sequencers;
mod spare_follower;
mod stopped_cluster;
mod stopping;
mod throttled_leader;
