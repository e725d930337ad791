//! Changes the members of the cluster, as an admin would: one change after another, while the faults continue.
//!
//! After each change, the admin waits until the members are exactly the nodes that it wants, all of them vote, and the
//! removed nodes have shut down. If that doesn't happen in time, the run fails.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use palisade_client::{Client, ClientConfig};
use palisade_core::ids::LockName;
use tokio::time::{sleep, timeout};
use turmoil::Sim;

use super::clients::now;
use super::nodes::{self, MACHINES, MachineAction, Nodes};
use super::{World, draw, host};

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
    /// The number of random numbers drawn so far. It is an input of the next one.
    draws: u64,
}

pub(crate) fn start(sim: &mut Sim<'_>, world: &World, nodes: &Nodes) {
    let (world, nodes) = (world.clone(), nodes.clone());
    sim.client("admin", async move {
        let scenario = world.scenario;
        // The client knows only the initial members, so it must learn the later ones.
        let mut config = ClientConfig::new((0..scenario.nodes).map(nodes::client_address));
        config.ttl = Duration::from_secs(3);
        let client = Client::with_host(config, host(draw(scenario.seed, 800), Arc::default()))?;
        let voters = (0..scenario.nodes).collect();
        let mut admin = Admin { world, nodes, client, voters, next_unused: scenario.nodes, draws: 0 };
        timeout(scenario.fault_time + CHANGE_TIMEOUT, admin.run()).await.unwrap_or_else(|_| {
            let wanted: Vec<_> = admin.voters.iter().copied().map(nodes::name).collect();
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
            self.world.note(now(), format!("admin: {change:?}, {}", nodes::name(node)));
            self.apply(change, node).await;
            self.wait_until_complete().await;
            self.world.voters.lock().complete_change();
        }
        self.get_grant().await
    }

    fn random(&mut self, below: usize) -> usize {
        self.draws += 1;
        (draw(self.world.scenario.seed, 10_000 + self.draws) % below as u64) as usize
    }

    async fn pause(&mut self) {
        sleep(Duration::from_millis(self.random(1_500) as u64)).await;
    }

    fn choose_voter(&mut self) -> usize {
        let position = self.random(self.voters.len());
        self.voters[position]
    }

    fn choose_change(&mut self) -> Change {
        let has_machines = self.next_unused + 2 <= MACHINES;
        match self.random(8) {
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
                while self.world.voters.lock().is_voter(&nodes::name(node)) {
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
                if self.random(2) == 0 {
                    self.remove(&[node]).await;
                }
                self.remove(&[node, second]).await;
            }
            Change::MoveLeader => {
                while self.client.move_leader(&nodes::name(node)).await.is_err() {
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
        let names: Vec<_> = removed.iter().copied().map(nodes::name).collect();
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
