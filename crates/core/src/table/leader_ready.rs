//! Applies the `LeaderReady` command, the first command of each new leader.

use super::{ApplyContext, LeaseEpoch, LockTable};
use crate::command::LeaderReady;
use crate::event::{ClusterEvent, Event};
use crate::reply::Reply;

impl LockTable {
    /// Starts the lease epoch of a new leader. Expiries and timeouts that earlier leaders measured have no effect from
    /// now on (docs/internals/spec.md, section 3).
    ///
    /// A repeated command from the same term and process (`nonce` identifies the process) changes nothing, so a leader
    /// can retry it. A late copy from an older term changes nothing either.
    pub(super) fn leader_ready(&mut self, ctx: &mut ApplyContext, ready: &LeaderReady) -> Reply {
        if let Some(lease) = self.header.lease {
            let same = (lease.term, lease.node, lease.nonce) == (ready.term, ready.node, ready.nonce);
            if same || ready.term < lease.term {
                return Reply::Done;
            }
        }
        let lease =
            LeaseEpoch { epoch: ctx.at.index, term: ready.term, node: ready.node, nonce: ready.nonce };
        self.header.lease = Some(lease);
        // Each `Tick` command must name the previous tick of the same leader, and the new leader has none yet.
        self.ticks.last = None;
        ctx.events.push(Event::Cluster(ClusterEvent::LeaderReady {
            node: ready.node,
            term: ready.term,
            nonce: ready.nonce,
            epoch: lease.epoch,
        }));
        Reply::Done
    }
}
