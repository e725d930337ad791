//! Checks that a cluster with lasting faults makes progress, and says the truth about its health:
//!
//! - Once a majority is healed, it grants locks.
//! - A unary call ends within its deadline, at each node and at any time.
//! - A slow cluster grants locks, and a holder with the default TTL keeps its lock through a failover.
//! - A cluster that calls itself *Healthy* survives the loss of any node.

use std::time::Duration;

use palisade_client::{Client, ClientConfig};
use palisade_core::ids::LockName;
use palisade_proto::v1::get_status_response::State;
use palisade_proto::v1::lock_service_client::LockServiceClient;
use palisade_proto::v1::{AcquireRequest, GetStatusRequest, LockPart, OpenSessionRequest};
use palisade_server::Timing;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;

use super::machine::{Outcome, Sim, now};
use super::node::{client_address, name};
use super::nodes::Nodes;
use super::workload::{Actor, LARGE_METADATA_BYTES};
use super::world::World;

/// A majority must grant a lock within this time.
const GRANT_WAIT: Duration = Duration::from_secs(10);
/// The status must show a fault after this time.
const STATUS_WAIT: Duration = Duration::from_secs(10);
/// `wait_ms` of the unary acquire.
const ACQUIRE_WAIT: Duration = Duration::from_secs(1);
/// The deadlines of an acquire with this wait and of other calls (docs/internals/spec.md, section 6), plus a second for the network.
const ACQUIRE_DEADLINE: Duration = Duration::from_secs(7);
const CALL_DEADLINE: Duration = Duration::from_secs(31);
const POLL: Duration = Duration::from_millis(100);

struct Prober {
    world: World,
    nodes: Nodes,
    actor: Actor,
}

pub(crate) fn start(sim: &mut Sim, world: &World, nodes: &Nodes) {
    let prober = |actor| Prober { world: world.clone(), nodes: nodes.clone(), actor };
    for node in 0..world.scenario.nodes {
        Actor::start(sim, world, &format!("caller{node}"), |actor| prober(actor).check_deadlines(node));
    }
    if world.scenario.only_fails_over {
        Actor::start(sim, world, "prober", |actor| prober(actor).check_failover());
    } else {
        Actor::start(sim, world, "prober", |actor| prober(actor).check_progress());
    }
}

impl Prober {
    async fn check_failover(self) -> Outcome {
        let scenario = self.world.scenario;
        let all: Vec<usize> = (0..scenario.nodes).collect();
        while !self.nodes.has_all_voters() {
            sleep(POLL).await;
        }
        self.demand_grant(&all, "nothing has failed").await?;
        let config = ClientConfig::new(all.iter().copied().map(client_address));
        let ttl = config.ttl;
        let session = Client::with_host(config, self.actor.host.clone())?.open_session().await?;
        let guard = session.lock(LockName::new("kept")?).acquire().await?;
        // The failure falls anywhere between two keepalives.
        sleep(scenario.fault_time.saturating_sub(now()) + self.actor.dice.millis(0, 4_000)).await;
        *self.world.victim.lock() =
            Some(self.nodes.leader().ok_or("there is no leader, although nothing has failed")?);
        if timeout(ttl, guard.suspended()).await.is_ok() {
            return Err("a holder has lost its lock in the failover".into());
        }
        self.demand_grant(&all, "only the leader has failed").await
    }

    async fn check_progress(self) -> Outcome {
        let scenario = self.world.scenario;
        while self.world.majority.lock().is_empty() {
            sleep(POLL).await;
        }
        let majority = self.world.majority.lock().clone();
        // One grant isn't enough: a leader may only have failed to notice its fault yet.
        while now() < scenario.fault_time + STATUS_WAIT {
            self.demand_grant(&majority, "a majority is healed").await?;
            sleep(Duration::from_secs(2)).await;
        }
        let any = || self.actor.dice.below(scenario.nodes as u64) as usize;
        let (asked, victim) = (any(), self.nodes.leader().filter(|_| any() > 0).unwrap_or_else(any));
        let status =
            timeout(GRANT_WAIT, self.connect(asked)?.get_status(GetStatusRequest { local: false })).await;
        let Ok(Ok(status)) = status else { return Ok(()) };
        status
            .get_ref()
            .problems
            .iter()
            .for_each(|problem| self.world.count(&format!("status: {}", problem.code)));
        if status.get_ref().state() != State::Healthy {
            return Ok(());
        }
        self.world.note(format!("{} says Healthy", name(asked)));
        *self.world.victim.lock() = Some(victim);
        sleep(POLL).await;
        let others: Vec<usize> = (0..scenario.nodes).filter(|node| *node != victim).collect();
        self.demand_grant(&others, "the cluster was Healthy, and only one node has failed").await
    }

    /// Fails unless a new client of these nodes gets a lock in time. Its log entry is large.
    async fn demand_grant(&self, nodes: &[usize], although: &str) -> Outcome {
        let config = ClientConfig::new(nodes.iter().copied().map(client_address));
        let client = Client::with_host(config, self.actor.host.clone())?;
        let attempt = async |lock: LockName| {
            let session = client.open_session().await.ok()?;
            let request = session.lock(lock).metadata("m".repeat(LARGE_METADATA_BYTES));
            request.acquire().await.ok()
        };
        let began = now();
        let grant = async {
            while attempt(LockName::new(&format!("probe-{}", now().as_millis()))?).await.is_none() {
                sleep(POLL).await;
            }
            self.world.grants.lock().push(now());
            Ok(())
        };
        let granted = timeout(GRANT_WAIT, grant).await;
        granted.map_err(|_| format!("no grant within {GRANT_WAIT:?} from {began:?}, although {although}"))?
    }

    /// Calls a node again and again. The callers of all nodes compete for one lock, so most of them wait.
    async fn check_deadlines(self, node: usize) -> Outcome {
        let scenario = self.world.scenario;
        let stretch = scenario.timing.election_max.div_duration_f64(Timing::default().election_max);
        let acquire_deadline = ACQUIRE_DEADLINE.mul_f64(stretch.max(1.0));
        while now() < scenario.end() {
            sleep(ACQUIRE_WAIT).await;
            let (mut service, key) = (self.connect(node)?, format!("{node:016x}{:016x}", now().as_millis()));
            let open = OpenSessionRequest { ttl_ms: 8_000, client: "caller".to_owned(), key: key.clone() };
            if self.within(CALL_DEADLINE, node, service.open_session(open)).await? {
                let part =
                    LockPart { lock: "unary".to_owned(), lock_delay_ms: Some(0), ..LockPart::default() };
                let wait_ms = ACQUIRE_WAIT.as_millis() as u64;
                let acquire = AcquireRequest { key, locks: vec![part], wait_ms, ..AcquireRequest::default() };
                self.within(acquire_deadline, node, service.acquire(acquire)).await?;
            }
        }
        Ok(())
    }

    /// Returns whether the call succeeded. Fails if it has no result in time, although the node ran all the while.
    async fn within<T, E>(
        &self,
        deadline: Duration,
        node: usize,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<bool, String> {
        let (process, began) = (self.nodes.process(node), now());
        match timeout(deadline, call).await {
            Ok(result) => Ok(result.is_ok()),
            Err(_) if process.is_none() || self.nodes.process(node) != process => Ok(false),
            Err(_) => Err(format!("a call to {} at {began:?} had no result after {deadline:?}", name(node))),
        }
    }

    fn connect(&self, node: usize) -> Result<LockServiceClient<Channel>, tonic::transport::Error> {
        let channel =
            palisade_host::channel(self.actor.host.net.clone(), &client_address(node), 2 * ACQUIRE_WAIT);
        channel.map(LockServiceClient::new)
    }
}
