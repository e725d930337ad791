//! Cuts the links of one pattern (`cuts.rs`) in a healthy cluster. Clients still reach all nodes.
//!
//! If a majority of the voters all reach each other, this checks:
//!
//! - A client that knows all nodes gets a grant in time, at whichever node it begins.
//! - A holder with the default TTL keeps its lock, at whichever node it is. In a slow cluster, its TTL is longer.
//! - The status has at most one leader, and names exactly the links that are cut.
//!
//! Otherwise only safety must hold. Clients with short leases compete for locks, and grants must continue once the links are back.

use std::error::Error;
use std::time::Duration;

use futures_util::future::{try_join, try_join_all};
use palisade_client::{Client, ClientConfig, LockGuard, Session};
use palisade_core::ids::LockName;
use palisade_core::limits::TTL_DEFAULT;
use palisade_proto::v1::get_status_response::State;
use palisade_proto::v1::lock_service_client::LockServiceClient;
use palisade_proto::v1::node::Role;
use palisade_proto::v1::{GetStatusRequest, GetStatusResponse};
use palisade_server::Timing;
use tokio::time::{sleep, timeout};

use super::cuts::Cuts;
use super::machine::{Outcome, Sim, now};
use super::node::{client_address, name, number};
use super::nodes::{FSYNC, MachineAction, Nodes};
use super::workload::{self, Actor};
use super::world::World;

/// A connected majority must grant a lock within this time.
const GRANT_WAIT: Duration = Duration::from_secs(3);
/// New clients also begin this long after the cut, when the nodes have noticed it.
const LATER: Duration = Duration::from_secs(5);
/// The status must show the cut links after this time.
const STATUS_WAIT: Duration = Duration::from_secs(10);
/// Without a majority, the links are cut for longer than the leases of the competing clients.
const OUTAGE: Duration = Duration::from_secs(3);
/// After an outage, grants must continue within this time.
const RECOVERY_WAIT: Duration = Duration::from_secs(10);
/// In a slow cluster, each wait also allows for this many round trips and flushes: for handshakes, votes and commits.
const SLOW_STEPS: u32 = 10;
const POLL: Duration = Duration::from_millis(100);

struct Partition {
    actor: Actor,
    cuts: Cuts,
}

/// A client that has a lock before the cut.
struct Holder {
    node: usize,
    session: Session,
    guard: LockGuard,
}

pub(crate) fn start(sim: &mut Sim, world: &World, nodes: &Nodes, cuts: Cuts) {
    slow_down(world, nodes, cuts.nodes());
    for learner in cuts.voters..cuts.nodes() {
        nodes.enqueue(learner, MachineAction::Start { join: (0..cuts.voters).collect() });
    }
    if !cuts.leaves_a_majority() {
        workload::start_holders(sim, world);
    }
    Actor::start(sim, world, "prober", |actor| Partition { actor, cuts }.check());
}

fn slow_down(world: &World, nodes: &Nodes, count: usize) {
    let slowness = world.scenario.slowness;
    for node in 0..count {
        nodes.disk(node).set_flush_time(FSYNC + slowness.flush);
    }
    world.network.slow_down(move |route| match number(&route.from).and(number(&route.to)) {
        Some(_) => (slowness.round_trip / 2, slowness.bytes_per_second),
        None => (Duration::ZERO, None),
    });
}

impl Partition {
    /// Lengthens a wait that was chosen for fast links and the default timeouts.
    fn stretch(&self, wait: Duration) -> Duration {
        let scenario = self.actor.world.scenario;
        let factor = scenario.timing.election_max.div_duration_f64(Timing::default().election_max);
        wait.mul_f64(factor) + (scenario.slowness.round_trip + scenario.slowness.flush) * SLOW_STEPS
    }

    /// A lease survives an outage of half its TTL.
    fn ttl(&self) -> Duration {
        Duration::from_millis(TTL_DEFAULT.0).max(self.stretch(GRANT_WAIT) * 2)
    }

    async fn check(self) -> Outcome {
        self.wait_until_healthy().await;
        if self.cuts.leaves_a_majority() {
            return self.check_progress().await;
        }
        self.cut().await?;
        sleep(OUTAGE).await;
        self.actor.world.network.lose_if(|_, _| false);
        self.demand_new_grant(0, RECOVERY_WAIT).await
    }

    async fn check_progress(&self) -> Outcome {
        let holders = try_join_all((0..self.cuts.nodes()).map(|node| self.hold_at(node))).await?;
        // The cut falls anywhere between two keepalives.
        sleep(self.actor.dice.millis(0, 1_000)).await;
        let positions = self.cut().await?;
        let grants = async {
            let status_at = now() + self.stretch(STATUS_WAIT);
            let of_holders = holders.iter().map(|holder| self.demand_grant_for(holder));
            try_join(try_join_all(of_holders), self.demand_new_grants()).await?;
            sleep((status_at - LATER).saturating_sub(now())).await;
            self.demand_new_grants().await?;
            sleep(status_at.saturating_sub(now())).await;
            try_join_all((0..self.cuts.nodes()).map(|node| self.check_status(node, &positions))).await
        };
        try_join(grants, try_join_all(holders.iter().map(|holder| keeps_lock(holder, self.ttl()))))
            .await
            .map(drop)
    }

    async fn wait_until_healthy(&self) {
        let is_healthy = |status: GetStatusResponse| {
            status.state() == State::Healthy
                && status.nodes.iter().filter(|node| node.ready).count() == self.cuts.nodes()
        };
        while !self.status(0).await.is_ok_and(is_healthy) {
            sleep(POLL).await;
        }
    }

    /// Cuts the links, and returns the position of each node in the pattern.
    async fn cut(&self) -> Result<Vec<usize>, Box<dyn Error>> {
        let leader =
            number(&self.status(0).await?.leader).ok_or("there is no leader, although nothing has failed")?;
        let mut positions = Vec::from_iter(0..self.cuts.nodes());
        positions.swap(0, leader);
        self.actor.world.note(format!("{:?}; the nodes have the positions {positions:?}", self.cuts));
        let (cuts, position) = (self.cuts, positions.clone());
        self.actor.world.network.lose_if(move |route, _| {
            number(&route.from)
                .zip(number(&route.to))
                .is_some_and(|(from, to)| cuts.loses(position[from], position[to]))
        });
        Ok(positions)
    }

    /// Returns the settings of a client that knows all nodes, and begins at this one.
    fn config(&self, first: usize) -> ClientConfig {
        let count = self.cuts.nodes();
        let mut config = ClientConfig::new((first..first + count).map(|node| client_address(node % count)));
        config.ttl = self.ttl();
        config
    }

    /// The client doesn't move to the leader, so that each node has one when the links are cut.
    async fn hold_at(&self, node: usize) -> Result<Holder, Box<dyn Error>> {
        let mut config = self.config(node);
        config.follow_leader = false;
        let session = Client::with_host(config, self.actor.host.clone())?.open_session().await?;
        let guard = session.lock(LockName::new(&format!("kept-{node}"))?).acquire().await?;
        Ok(Holder { node, session, guard })
    }

    async fn demand_grant_for(&self, holder: &Holder) -> Outcome {
        let lock = LockName::new(&format!("further-{}", holder.node))?;
        let grant = async { Ok(holder.session.lock(lock).acquire().await.map(drop)?) };
        self.within(GRANT_WAIT, &format!("the holder at {}", name(holder.node)), grant).await
    }

    async fn demand_new_grants(&self) -> Outcome {
        try_join_all((0..self.cuts.nodes()).map(|node| self.demand_new_grant(node, GRANT_WAIT)))
            .await
            .map(drop)
    }

    async fn demand_new_grant(&self, first: usize, wait: Duration) -> Outcome {
        let client = Client::with_host(self.config(first), self.actor.host.clone())?;
        let lock = LockName::new(&format!("new-{first}-{}", now().as_millis()))?;
        let grant = async { Ok(client.open_session().await?.lock(lock).acquire().await.map(drop)?) };
        self.within(wait, &format!("a new client at {}", name(first)), grant).await
    }

    async fn within(&self, wait: Duration, who: &str, grant: impl Future<Output = Outcome>) -> Outcome {
        let began = now();
        let wait = self.stretch(wait);
        timeout(wait, grant)
            .await
            .map_err(|_| format!("{who} got no grant within {wait:?} from {began:?}"))??;
        self.actor.world.grants.lock().push(now());
        let half_seconds = (now() - began).as_millis().div_ceil(500);
        self.actor.world.count(&format!("grant: within {} ms of {wait:?}", half_seconds * 500));
        Ok(())
    }

    async fn check_status(&self, asked: usize, positions: &[usize]) -> Outcome {
        let status = self.status(asked).await?;
        let is_cut = |a: usize, b: usize| self.cuts.separates(positions[a], positions[b]);
        let voters = Vec::from_iter(
            status.nodes.iter().filter(|node| node.votes).filter_map(|node| number(&node.name)),
        );
        let has_cut = voters.iter().any(|a| voters.iter().any(|b| is_cut(*a, *b)));
        let leaders = status.nodes.iter().filter(|node| node.role() == Role::Leader).count();
        if leaders > 1 || (has_cut && status.state() == State::Healthy) {
            return Err(format!("the status of {} is wrong: {status:?}", name(asked)).into());
        }
        let own =
            status.nodes.iter().find(|node| node.name == name(asked)).ok_or("a node doesn't list itself")?;
        let mut expected =
            Vec::from_iter(voters.iter().filter(|other| is_cut(asked, **other)).map(|other| name(*other)));
        expected.sort();
        if own.votes && own.unreached != expected {
            return Err(format!(
                "{} names the cut links {:?} instead of {expected:?}",
                own.name, own.unreached
            )
            .into());
        }
        Ok(())
    }

    async fn status(&self, node: usize) -> Result<GetStatusResponse, Box<dyn Error>> {
        let channel = palisade_host::channel(self.actor.host.net.clone(), &client_address(node), GRANT_WAIT)?;
        let status = LockServiceClient::new(channel).get_status(GetStatusRequest { local: false }).await?;
        Ok(status.into_inner())
    }
}

async fn keeps_lock(holder: &Holder, ttl: Duration) -> Outcome {
    match timeout(ttl, holder.guard.suspended()).await {
        Ok(_) => Err(format!("the holder at {} has lost its lock", name(holder.node)).into()),
        Err(_) => Ok(()),
    }
}
