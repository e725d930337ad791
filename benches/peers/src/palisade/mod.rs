//! The backends `palisade` and `palisade-stay`, which use the Rust client. Each connection is a separate client with one session.
//!
//! By default, clients connect to the leader. With `stay`, they stay connected to the node that they first connected to,
//! which relays their requests to the leader.

mod unary;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use async_trait::async_trait;
use futures::future::join_all;
use palisade_client::{Client, ClientConfig, Session as PalisadeSession, SessionState};
use palisade_core::ids::LockName;
use palisade_fence::keys::KeySet;
use palisade_fence::verifier::Verifier;
use palisade_proto::v1;
use palisade_proto::v1::node::Role;

pub(crate) use unary::Unary;

use crate::backend::{Backend, Grant, IfHeld, LeaseGroup, Session, add_to_counter};
use crate::cluster::{NODES, metrics_endpoint};
use crate::http;

/// Number of sessions that are opened at the same time.
const OPENINGS: usize = 64;
/// The cluster must report its status within this time.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Palisade {
    pub(crate) context: palisade_client::Context,
    pub(crate) ttl: Duration,
    /// Stay connected to the node instead of connecting to the leader.
    pub(crate) stay: bool,
}

/// Returns the addresses with the given node first.
fn rotated(endpoints: &[String], node: usize) -> Vec<String> {
    let mut endpoints = endpoints.to_vec();
    let first = node % endpoints.len().max(1);
    endpoints.rotate_left(first);
    endpoints
}

impl Palisade {
    fn client(&self, node: usize, ttl: Duration) -> Result<Client> {
        let mut config = ClientConfig::from_context(self.context.clone());
        config.endpoints = rotated(&self.context.endpoints, node);
        config.follow_leader = !self.stay;
        config.ttl = ttl;
        Ok(Client::new(config)?)
    }
}

#[async_trait]
impl Backend for Palisade {
    async fn open(&self, node: usize) -> Result<Arc<dyn Session>> {
        let client = self.client(node, self.ttl)?;
        let session = client.open_session().await?;
        Ok(Arc::new(StreamSession { client, session, verifier: tokio::sync::OnceCell::new() }))
    }

    async fn open_leases(&self, node: usize, count: usize, ttl: Duration) -> Result<Box<dyn LeaseGroup>> {
        let client = self.client(node, ttl)?;
        let mut sessions = Vec::with_capacity(count);
        while sessions.len() < count {
            let openings = (0..(count - sessions.len()).min(OPENINGS)).map(|_| client.open_session());
            for session in join_all(openings).await {
                sessions.push(session?);
            }
        }
        Ok(Box::new(Sessions { sessions }))
    }

    async fn counters(&self) -> Vec<(String, f64)> {
        counters().await
    }
}

/// Returns the number of requests for each operation, summed over all nodes.
async fn counters() -> Vec<(String, f64)> {
    let mut counters = Vec::new();
    for endpoint in (0..NODES).map(metrics_endpoint) {
        let body = http::get(&endpoint, "/metrics").await.unwrap_or_default();
        for line in body.lines() {
            let Some((name, value)) = line.rsplit_once(' ') else { continue };
            let Some(op) = name.strip_prefix("palisade_requests_total{op=\"") else { continue };
            if let Ok(value) = value.parse() {
                add_to_counter(&mut counters, &format!("requests_{}", op.trim_end_matches("\"}")), value);
            }
        }
    }
    counters
}

struct StreamSession {
    client: Client,
    session: PalisadeSession,
    verifier: tokio::sync::OnceCell<Verifier>,
}

#[async_trait]
impl Session for StreamSession {
    async fn acquire(&self, lock: &str, if_held: IfHeld) -> Result<Grant> {
        let request = self.session.lock(LockName::new(lock)?);
        let request = match if_held {
            IfHeld::Fail => request.try_now(),
            IfHeld::Wait => request,
        };
        let guard = request.acquire().await?;
        let token = guard.token().get();
        Ok(Grant { lock: lock.to_owned(), token, guard: Some(guard), ..Grant::default() })
    }

    async fn release(&self, grant: Grant) -> Result<()> {
        grant.guard.context("the grant has no lock guard")?.release().await?;
        Ok(())
    }

    async fn verify(&self, grant: &Grant) -> Result<()> {
        let guard = grant.guard.as_ref().context("the grant has no lock guard")?;
        let sequencer = guard.sequencer().await?;
        let verifier = self.verifier.get_or_try_init(|| async {
            let cluster = self.client.status(false).await?.cluster_id.parse().map_err(anyhow::Error::msg)?;
            Ok::<_, anyhow::Error>(Verifier::new(cluster, KeySet::from_jwks(&self.client.keys().await?)?))
        });
        let presented = verifier.await?.verify(&sequencer)?;
        ensure!(presented.statement().token == guard.token(), "the sequencer has another token");
        Ok(())
    }

    async fn check(&self, grant: &Grant) -> Result<bool> {
        let guard = grant.guard.as_ref().context("the grant has no lock guard")?;
        let acquisition = guard.acquisition();
        let item = v1::CheckItem {
            // `verify` has already checked the signature. So the request names the grant by its fields, without the sequencer.
            sequencer: String::new(),
            lock: grant.lock.clone(),
            slot: Some(guard.slot().0),
            mode: v1::Mode::Exclusive.into(),
            token: grant.token,
            session: acquisition.session.0,
            number: acquisition.number.0,
            grant_index: guard.grant_index(),
            ..v1::CheckItem::default()
        };
        let results = self.client.check_all(vec![item]).await?;
        Ok(results.first().is_some_and(|result| result.state() == v1::check_result::State::Current))
    }
}

/// Sessions of one client, which keeps them alive automatically.
struct Sessions {
    sessions: Vec<PalisadeSession>,
}

#[async_trait]
impl LeaseGroup for Sessions {
    fn len(&self) -> usize {
        self.sessions.len()
    }

    fn renews_automatically(&self) -> bool {
        true
    }

    fn lost(&self) -> u64 {
        self.sessions.iter().filter(|session| session.state() != SessionState::Active).count() as u64
    }

    async fn renew(&mut self, from: usize, to: usize) -> Result<u64> {
        let renewals = self.sessions[from..to].iter().map(PalisadeSession::renew_now);
        let mut renewed = 0;
        for renewal in join_all(renewals).await {
            renewal?;
            renewed += 1;
        }
        Ok(renewed)
    }
}

/// Returns the index of the leader. Fails if a node is unreachable, because measurements need a complete
/// cluster. The nodes are called `n1`, `n2` and `n3`.
pub(crate) async fn leader(context: &Path) -> Result<usize> {
    let mut config = ClientConfig::from_context(palisade_client::Context::read(context)?);
    config.request_timeout = STATUS_TIMEOUT;
    let client = Client::new(config)?;
    let status = client.status(false).await;
    client.close().await;
    let status = status?;
    let missing = status.nodes.iter().filter(|node| node.role() == Role::Unreachable).count();
    ensure!(status.serving && missing == 0, "the cluster is not ready; {missing} nodes are unreachable");
    (0..NODES)
        .find(|node| status.leader == format!("n{}", node + 1))
        .context("none of the endpoints is the leader")
}
