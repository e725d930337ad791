//! The failover with many clients (`w6`): kills the leader of many idle sessions. Measures the time until one more client gets
//! a lock, and until all sessions are renewed.

use std::time::{Duration, Instant};

use anyhow::Result;
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::backend::{Backend, IfHeld};
use crate::cluster::Cluster;

/// Number of clients that connect at the same time.
const AT_ONCE: usize = 16;
/// After this time, each client is at the leader and has its standby.
const SETTLING_TIME: Duration = Duration::from_secs(3);

pub(crate) struct Crowd {
    pub(crate) clients: usize,
    pub(crate) sessions: usize,
    pub(crate) ttl: Duration,
}

impl Crowd {
    /// Runs the workload and returns its results. Afterwards it restarts the old leader.
    pub(crate) async fn fail_over(&self, backend: &dyn Backend, cluster: &mut Cluster) -> Result<Value> {
        let each = self.sessions.div_ceil(self.clients);
        let opening = (0..self.clients).map(|client| backend.open_leases(client, each, self.ttl));
        let mut groups: Vec<_> = stream::iter(opening).buffered(AT_ONCE).try_collect().await?;
        let session = backend.open(0).await?;
        tokio::time::sleep(SETTLING_TIME).await;
        let leader = cluster.leader().await?;
        let began = Instant::now();
        cluster.signal(leader, Signal::KILL);
        let grant = session.acquire("w6", IfHeld::Wait).await?;
        let granted = began.elapsed();
        try_join_all(groups.iter_mut().map(|group| group.renew(0, each))).await?;
        let renewed = began.elapsed();
        session.release(grant).await?;
        drop(groups);
        cluster.restart(leader).await?;
        Ok(json!({ "first_grant_s": granted.as_secs_f64(), "renewed_s": renewed.as_secs_f64() }))
    }
}
