//! The steps from which the scripted runs (`dns.rs`, `lagging.rs` and `rollback.rs`) are built.

use std::error::Error;
use std::time::Duration;

use palisade_client::{Client, ClientConfig, LockGuard};
use palisade_core::ids::LockName;
use palisade_proto::v1::get_status_response::State;
use palisade_proto::v1::lock_service_client::LockServiceClient;
use palisade_proto::v1::{GetStatusRequest, GetStatusResponse};
use tokio::time::{sleep, timeout};

use super::machine::{Outcome, Sim, Stop, now};
use super::node::client_address;
use super::nodes::{MachineAction, Nodes};
use super::workload::Actor;
use super::world::World;

pub(super) const SECOND: Duration = Duration::from_secs(1);
const HEALTHY_WAIT: Duration = Duration::from_secs(30);

pub(super) struct Stage {
    pub(super) actor: Actor,
    pub(super) nodes: Nodes,
}

pub(super) fn start<F>(sim: &mut Sim, world: &World, nodes: &Nodes, play: fn(Stage) -> F)
where
    F: Future<Output = Outcome> + 'static,
{
    Actor::start(sim, world, "director", |actor| play(Stage { actor, nodes: nodes.clone() }));
}

impl Stage {
    /// Returns a client that knows no address yet, as in a new process.
    pub(super) fn new_client(&self) -> Result<Client, Box<dyn Error>> {
        let world = &self.actor.world;
        let mut host = self.actor.host.clone();
        host.net = world.network.of("director");
        Ok(Client::with_host(ClientConfig::new((0..world.scenario.nodes).map(client_address)), host)?)
    }

    /// Fails unless the client gets a new lock in time.
    pub(super) async fn grant(&self, client: &Client, wait: Duration) -> Result<LockGuard, Box<dyn Error>> {
        let began = now();
        let lock = LockName::new(&format!("probe-{}", began.as_millis()))?;
        let grant =
            async { Ok::<_, Box<dyn Error>>(client.open_session().await?.lock(lock).acquire().await?) };
        let guard =
            timeout(wait, grant).await.map_err(|_| format!("no grant within {wait:?} from {began:?}"))??;
        self.actor.world.grants.lock().push(now());
        self.actor.world.note(format!("got a grant after {:?}", now() - began));
        Ok(guard)
    }

    pub(super) async fn status(&self, node: usize) -> Result<GetStatusResponse, Box<dyn Error>> {
        let channel = palisade_host::channel(self.actor.host.net.clone(), &client_address(node), SECOND * 2)?;
        Ok(LockServiceClient::new(channel).get_status(GetStatusRequest { local: false }).await?.into_inner())
    }

    /// Waits until each node has called the cluster healthy, and returns the leader.
    pub(super) async fn healthy(&self) -> Result<usize, Box<dyn Error>> {
        let deadline = now() + HEALTHY_WAIT;
        for node in 0..self.actor.world.scenario.nodes {
            while !self.status(node).await.is_ok_and(|status| status.state() == State::Healthy) {
                if now() > deadline {
                    return Err(format!("the cluster isn't healthy: {:?}", self.status(node).await).into());
                }
                sleep(SECOND / 4).await;
            }
        }
        self.actor.world.note("the cluster is healthy".to_owned());
        Ok(self.nodes.leader().ok_or("a healthy cluster has no leader")?)
    }

    pub(super) fn stop(&self, node: usize, how: Stop) {
        self.nodes.enqueue(node, MachineAction::HoldDown(Some(how)));
    }

    pub(super) async fn restart(&self, node: usize) {
        self.stop(node, Stop::Kill);
        self.nodes.enqueue(node, MachineAction::HoldDown(None));
        sleep(SECOND / 10).await;
    }
}
