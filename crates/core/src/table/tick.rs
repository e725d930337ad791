//! Applies the command `Tick`, with which leaders count minutes in the log.
//!
//! A new leader doesn't know when a lease was last renewed, so it restarts short leases in full. Restarting a
//! lease of several hours would keep a dead session far too long. So the table counts minutes, and each session
//! stores the count at its last renewal in the log.

use super::{ApplyContext, LockTable};
use crate::command::Tick;
use crate::event::{ClusterEvent, Event};
use crate::ids::SessionId;
use crate::reply::Reply;

impl LockTable {
    /// Counts one minute of the leader's time.
    ///
    /// Each tick names the previous one, so a repeated command doesn't count twice (docs/internals/spec.md, section 3).
    pub(super) fn tick(&mut self, ctx: &mut ApplyContext, tick: &Tick) -> Reply {
        if !self.is_current_epoch(tick.epoch) || tick.previous != self.ticks.last {
            return Reply::Done;
        }
        self.ticks.count += 1;
        self.ticks.last = Some(ctx.at.index);
        ctx.events.push(Event::Cluster(ClusterEvent::Ticked));
        Reply::Done
    }

    /// Returns the minutes counted since the last command or recorded keepalive of a session.
    ///
    /// A new leader shortens a lease of more than 1 min by one minute per tick. It skips the first tick,
    /// because that one may have come right after the renewal.
    pub fn ticks_since(&self, session: SessionId) -> u64 {
        self.sessions.get(&session).map_or(0, |session| self.ticks.count.saturating_sub(session.ticks))
    }
}
