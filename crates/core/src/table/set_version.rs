//! Applies the command `SetVersion`, which raises the cluster version after an upgrade of all nodes.

use super::{ApplyContext, LockTable};
use crate::command::{ClusterVersion, SetVersion};
use crate::event::{ClusterEvent, Event};
use crate::reply::{Refusal, Reply};

impl LockTable {
    /// Raises the cluster version for all entries from here on (docs/internals/spec.md, section 11).
    ///
    /// It can't be lowered, because an earlier version couldn't read what a later one wrote.
    ///
    /// This doesn't check whether the node supports the new version ([`ClusterVersion::CURRENT`]). The log entry is
    /// encoded with the new version, so a node that is too old stops when it tries to decode the entry.
    pub(super) fn set_version(&mut self, ctx: &mut ApplyContext, set: &SetVersion) -> Reply {
        let present = self.header.version;
        if set.version < present {
            return Reply::Refused(Refusal::Version { present, newest: ClusterVersion::CURRENT });
        }
        if set.version > present {
            self.use_version(set.version);
            ctx.events.push(Event::Cluster(ClusterEvent::VersionSet { version: set.version }));
        }
        Reply::Done
    }

    /// Sets the version, and gives the history the parts that this version has.
    pub(super) fn use_version(&mut self, version: ClusterVersion) {
        self.header.version = version;
        if version >= ClusterVersion::HAS_LASTING_HISTORY {
            self.history.make_lasting(self.header.wall_max);
        } else {
            self.history.lasting = None;
        }
    }
}
