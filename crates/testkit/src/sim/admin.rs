//! Changes the members of the cluster, as an admin would: one change after another, while the faults continue.
//!
//! After each change, the admin waits until the members are exactly the nodes that it wants, all of them vote, and the
//! removed nodes have shut down. If that doesn't happen in time, the run fails.

use std::error::Error;
use std::time::Duration;

use palisade_client::{Client, ClientConfig};
use palisade_core::ids::LockName;
use tokio::time::{sleep, timeout};

use super::machine::{Sim, now};
use super::node::{client_address, name};
use super::nodes::{MACHINES, MachineAction, Nodes};
use super::workload::Actor;
use super::world::World;

/// A change must be complete within this time after the random faults have ended.
pub(crate) const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
enum Change {
    /// A node starts again with an empty disk.
    LoseDisk,
    /// A new node starts, and the admin removes one that runs.
    ReplaceRunning,
    /// A new node starts, and the admin removes one that is dead.
    ReplaceDead,
    /// A node dies and a new one starts. The admin waits until the leader has automatically made the new node a voter
    /// in place of the dead one, and only then removes the dead one.
    AwaitReplacement,
    /// Two nodes are added, so there are 5 voters instead of 3.
    Grow,
    /// Two nodes are removed, so there are 3 voters instead of 5.
    Shrink,
    /// The leader transfers the leadership to a random voter.
    MoveLeader,
}

struct Admin {
    world: World,
    nodes: Nodes,
    client: Client,
    /// The machines that must vote after the current change.
    voters: Vec<usize>,
    /// The first machine that was never used.
    next_unused: usize,
    actor: Actor,
}

pub(crate) fn start(sim: &mut Sim, world: &World, nodes: &Nodes) {
    let nodes = nodes.clone();
    Actor::start(sim, world, "admin", |actor| async move {
        let world = actor.world.clone();
        let scenario = world.scenario;
        // The client knows only the initial members, so it must learn the later ones.
        let mut config = ClientConfig::new((0..scenario.nodes).map(client_address));
        config.ttl = Duration::from_secs(3);
        let client = Client::with_host(config, actor.host.clone())?;
        let voters = (0..scenario.nodes).collect();
        let mut admin = Admin { world, nodes, client, voters, next_unused: scenario.nodes, actor };
        timeout(scenario.fault_time + CHANGE_TIMEOUT, admin.run()).await.unwrap_or_else(|_| {
            let wanted: Vec<_> = admin.voters.iter().copied().map(name).collect();
            Err(format!("timed out waiting for the voters to be {wanted:?}, or for a grant").into())
        })
    });
}

impl Admin {
    async fn run(&mut self) -> Result<(), Box<dyn Error>> {
        self.wait_until_complete().await;
        self.get_grant().await?;
        while now() < self.world.scenario.fault_time {
            self.pause().await;
            let (change, node) = (self.choose_change(), self.choose_voter());
            self.world.note(format!("admin: {change:?}, {}", name(node)));
            self.apply(change, node).await;
            self.wait_until_complete().await;
            self.world.voters.lock().complete_change();
            self.world.count(&format!("admin: {change:?}"));
        }
        self.get_grant().await
    }

    async fn pause(&self) {
        sleep(self.actor.dice.millis(0, 1_500)).await;
    }

    fn choose_voter(&self) -> usize {
        self.actor.dice.pick(&self.voters)
    }

    fn choose_change(&self) -> Change {
        let has_machines = self.next_unused + 2 <= MACHINES;
        match self.actor.dice.below(8) {
            0..=3 if self.voters.len() == 5 => Change::Shrink,
            0..=1 if has_machines => Change::Grow,
            2 if has_machines => Change::ReplaceDead,
            3 if has_machines => Change::AwaitReplacement,
            4 if has_machines => Change::ReplaceRunning,
            5 => Change::MoveLeader,
            _ => Change::LoseDisk,
        }
    }

    async fn apply(&mut self, change: Change, node: usize) {
        match change {
            Change::LoseDisk => {
                self.nodes.enqueue(node, MachineAction::Destroy);
                self.pause().await;
                self.start_node(node);
            }
            Change::ReplaceRunning => {
                self.add_node();
                self.remove(&[node]).await;
            }
            Change::ReplaceDead => {
                self.nodes.enqueue(node, MachineAction::Destroy);
                self.add_node();
                self.remove(&[node]).await;
            }
            Change::AwaitReplacement => {
                self.nodes.enqueue(node, MachineAction::Destroy);
                self.add_node();
                while self.world.voters.lock().is_voter(&name(node)) {
                    sleep(POLL).await;
                }
                self.remove(&[node]).await;
            }
            Change::Grow => {
                self.add_node();
                self.pause().await;
                self.add_node();
            }
            Change::Shrink => {
                self.voters.retain(|voter| *voter != node);
                let second = self.choose_voter();
                // In half of the cases, remove one node on its own first. Otherwise, remove both in one request.
                if self.actor.dice.one_in(2) {
                    self.remove(&[node]).await;
                }
                self.remove(&[node, second]).await;
            }
            Change::MoveLeader => {
                while self.client.move_leader(&name(node)).await.is_err() {
                    sleep(POLL).await;
                }
            }
        }
    }

    fn add_node(&mut self) {
        self.start_node(self.next_unused);
        self.voters.push(self.next_unused);
        self.next_unused += 1;
    }

    fn start_node(&self, node: usize) {
        // Until the first node is added, a node finds the cluster through its list of initial members. Afterwards,
        // those may be gone, so it joins through the current voters.
        let needs_join = node.max(self.next_unused - 1) >= self.world.scenario.nodes;
        let join = self.voters.iter().copied().filter(|voter| needs_join && *voter != node).collect();
        self.nodes.enqueue(node, MachineAction::Start { join });
    }

    async fn remove(&mut self, removed: &[usize]) {
        self.voters.retain(|voter| !removed.contains(voter));
        let names: Vec<_> = removed.iter().copied().map(name).collect();
        self.world.voters.lock().begin_removal(&names);
        while self.client.remove_nodes(names.clone()).await.is_err() {
            sleep(POLL).await;
        }
    }

    /// Waits until the wanted nodes are exactly the voters, and no other node is in service.
    async fn wait_until_complete(&self) {
        loop {
            sleep(POLL).await;
            let ids = self.voters.iter().map(|node| self.nodes.id(*node)).collect::<Option<_>>();
            if self.nodes.in_service() == self.voters
                && ids.is_some_and(|ids| self.world.voters.lock().are_exactly(&ids))
            {
                return;
            }
        }
    }

    /// Retries until the cluster grants a lock, which shows that it works.
    async fn get_grant(&self) -> Result<(), Box<dyn Error>> {
        let lock = LockName::new("admin")?;
        loop {
            if let Ok(session) = self.client.open_session().await
                && session.lock(lock.clone()).lock_delay(Duration::ZERO).acquire().await.is_ok()
            {
                self.world.grants.lock().push(now());
                return Ok(());
            }
            sleep(POLL).await;
        }
    }
}
