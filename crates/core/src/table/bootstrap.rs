//! Applies the `Bootstrap` command, which gives a new cluster its identity, limits and token base.
//!
//! A cluster that replaces a lost one starts *closed*. Otherwise a job could run again before its keys are restored.

use super::{ApplyContext, ClusterIdentity, LockTable};
use crate::command::{Bootstrap, ClusterVersion};
use crate::event::{ClusterEvent, Event};
use crate::reply::Reply;

impl LockTable {
    /// Bootstraps the cluster. A second command has no effect.
    pub(super) fn bootstrap(&mut self, ctx: &mut ApplyContext, bootstrap: &Bootstrap) -> Reply {
        if self.header.identity.is_some() {
            return Reply::Done;
        }
        self.header.identity = Some(ClusterIdentity {
            cluster: bootstrap.cluster,
            name: bootstrap.name.clone(),
            incarnation: bootstrap.incarnation,
            members: bootstrap.members.clone(),
        });
        self.header.limits = bootstrap.limits.clone();
        self.header.token_base = bootstrap.token_base;
        self.use_version(bootstrap.version);
        ctx.events.push(Event::Cluster(ClusterEvent::Bootstrapped));
        Reply::Done
    }

    pub(super) fn bootstrap_closed(&mut self, ctx: &mut ApplyContext, bootstrap: &Bootstrap) -> Reply {
        self.is_closed |= self.header.identity.is_none() && bootstrap.version >= ClusterVersion::HAS_EPOCHS;
        self.bootstrap(ctx, bootstrap)
    }

    pub(super) fn finish_restore(&mut self) -> Reply {
        self.is_closed = false;
        Reply::Restored(Vec::new())
    }

    /// Returns whether the cluster waits for the end of its restore, and opens no session until then.
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }
}
