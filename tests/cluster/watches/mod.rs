//! Tests watches, history and incidents on real nodes. A watch delivers each event once and in order, or says that events are
//! missing. All nodes have the same history, also after a restart.

mod changing_nodes;
mod histories;
mod idle;
mod old_positions;
mod slow_watcher;

use std::time::Duration;

use palisade_client::Watch;
use palisade_client::watch::{Filter, Position, WatchUpdate};
use palisade_proto::v1;
use palisade_testkit::live::{name, soon};

fn of_lock(lock: &str) -> Filter {
    Filter::Lock(name(lock))
}

/// Selects all locks with this prefix.
fn with_prefix(prefix: &str) -> Filter {
    Filter::Prefix(prefix.to_owned())
}

/// Returns the next update. A node sends at least a progress notification every second.
async fn next_update(watch: &mut Watch) -> WatchUpdate {
    soon("the watch continues", watch.next()).await.unwrap()
}

/// Waits for the first progress notification, and returns its log position.
async fn first_position(watch: &mut Watch) -> Position {
    assert_eq!(next_update(watch).await, WatchUpdate::Progress);
    watch.position().unwrap()
}

/// Returns the lock events of the next log entry that has any for this watch. Skips progress notifications.
async fn next_entry(watch: &mut Watch) -> v1::LockEntry {
    loop {
        match next_update(watch).await {
            WatchUpdate::Entry(entry) => return entry,
            WatchUpdate::Progress => {}
            WatchUpdate::Snapshot { missing, .. } => panic!("unexpected snapshot: {missing:?}"),
        }
    }
}

/// Longer than each test, so no session expires.
const TTL: Duration = Duration::from_secs(60);
