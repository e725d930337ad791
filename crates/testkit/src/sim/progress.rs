//! Checks that a cluster with lasting faults makes progress, and says the truth about its health:
//!
//! - Once a majority is healed, it grants locks.
//! - A unary call ends within its deadline, at each node and at any time.
//! - A cluster that calls itself *Healthy* survives the loss of any node.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use palisade_client::{Client, ClientConfig};
use palisade_core::ids::LockName;
use palisade_host::Host;
use palisade_proto::v1::get_status_response::State;
use palisade_proto::v1::lock_service_client::LockServiceClient;
use palisade_proto::v1::{AcquireRequest, GetStatusRequest, LockPart, OpenSessionRequest};
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use turmoil::Sim;

use super::clients::{LARGE_METADATA_BYTES, now};
use super::nodes::{self, Nodes};
use super::{World, draw, host};

/// A majority must grant a lock within this time.
const GRANT_WAIT: Duration = Duration::from_secs(10);
/// The status must show a fault after this time.
const STATUS_WAIT: Duration = Duration::from_secs(10);
/// `wait_ms` of the unary acquire.
const ACQUIRE_WAIT: Duration = Duration::from_secs(1);
/// The deadlines of an acquire with this wait and of other calls (docs/spec.md, section 6), plus a second for the network.
const ACQUIRE_DEADLINE: Duration = Duration::from_secs(7);
const CALL_DEADLINE: Duration = Duration::from_secs(31);
const POLL: Duration = Duration::from_millis(100);

type Checked = Result<(), Box<dyn Error>>;

struct Prober {
    world: World,
    nodes: Nodes,
    host: Host,
}

pub(crate) fn start(sim: &mut Sim<'_>, world: &World, nodes: &Nodes) {
    let prober = |number: usize| Prober {
        world: world.clone(),
        nodes: nodes.clone(),
        host: host(draw(world.scenario.seed, 700 + number as u64), Arc::default()),
    };
    for node in 0..world.scenario.nodes {
        sim.client(format!("caller{node}"), prober(node).check_deadlines(node));
    }
    sim.client("prober", prober(world.scenario.nodes).check_progress());
}

impl Prober {
    async fn check_progress(self) -> Checked {
        let scenario = self.world.scenario;
        sleep(scenario.fault_time + POLL).await;
        let majority = self.world.majority.lock().clone();
        // One grant isn't enough: a leader may only have failed to notice its fault yet.
        while now() < scenario.fault_time + STATUS_WAIT {
            self.demand_grant(&majority, "a majority is healed").await?;
            sleep(Duration::from_secs(2)).await;
        }
        let any = |purpose| (draw(scenario.seed, purpose) % scenario.nodes as u64) as usize;
        let (asked, victim) = (any(710), self.nodes.leader().filter(|_| any(711) > 0).unwrap_or(any(712)));
        let status =
            timeout(GRANT_WAIT, self.connect(asked)?.get_status(GetStatusRequest { local: false })).await;
        if !matches!(status, Ok(Ok(status)) if status.get_ref().state() == State::Healthy) {
            return Ok(());
        }
        self.world.note(now(), format!("{} says Healthy", nodes::name(asked)));
        *self.world.victim.lock() = Some(victim);
        sleep(POLL).await;
        let others: Vec<usize> = (0..scenario.nodes).filter(|node| *node != victim).collect();
        self.demand_grant(&others, "the cluster was Healthy, and only one node has failed").await
    }

    /// Fails unless a new client of these nodes gets a lock in time. Its log entry is large.
    async fn demand_grant(&self, nodes: &[usize], although: &str) -> Checked {
        let config = ClientConfig::new(nodes.iter().copied().map(nodes::client_address));
        let client = Client::with_host(config, self.host.clone())?;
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
    async fn check_deadlines(self, node: usize) -> Checked {
        let scenario = self.world.scenario;
        while now() < scenario.fault_time + scenario.recovery_time {
            sleep(ACQUIRE_WAIT).await;
            let (mut service, key) = (self.connect(node)?, format!("{node:016x}{:016x}", now().as_millis()));
            let open = OpenSessionRequest { ttl_ms: 8_000, client: "caller".to_owned(), key: key.clone() };
            if self.within(CALL_DEADLINE, node, service.open_session(open)).await? {
                let part =
                    LockPart { lock: "unary".to_owned(), lock_delay_ms: Some(0), ..LockPart::default() };
                let wait_ms = ACQUIRE_WAIT.as_millis() as u64;
                let acquire = AcquireRequest { key, locks: vec![part], wait_ms, ..AcquireRequest::default() };
                self.within(ACQUIRE_DEADLINE, node, service.acquire(acquire)).await?;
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
            Err(_) => {
                Err(format!("a call to {} at {began:?} had no result after {deadline:?}", nodes::name(node)))
            }
        }
    }

    fn connect(&self, node: usize) -> Result<LockServiceClient<Channel>, tonic::transport::Error> {
        let channel =
            palisade_host::channel(self.host.net.clone(), &nodes::client_address(node), 2 * ACQUIRE_WAIT);
        channel.map(LockServiceClient::new)
    }
}
