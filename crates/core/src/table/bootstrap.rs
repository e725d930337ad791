//! Applies the `Bootstrap` command, which gives a new cluster its identity, limits and token base.

use super::{ApplyContext, ClusterIdentity, LockTable};
use crate::command::Bootstrap;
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
}
