//! Remembers what this follower has confirmed to its leaders.

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::types::AppendResult;

#[derive(Default)]
pub(crate) struct LeaderContact {
    /// When a leader's message last matched this node's log, and the highest index that this process has confirmed to a
    /// leader. A message matches if the log contains the entry that precedes the message's entries.
    matched: Mutex<Option<(Instant, u64)>>,
}

impl LeaderContact {
    /// Records the result of a leader's message.
    pub(crate) fn record(&self, result: &AppendResult) {
        if let Ok(Some(confirmed)) = result {
            let mut matched = self.matched.lock();
            *matched = Some((Instant::now(), matched.map_or(0, |(_, index)| index).max(confirmed.index)));
        }
    }

    pub(super) fn matched(&self) -> Option<(Instant, u64)> {
        *self.matched.lock()
    }
}
