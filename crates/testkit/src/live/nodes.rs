//! Adds nodes to a running cluster, and waits for changes of its members.

use palisade_proto::v1::lock_service_client::LockServiceClient;
use palisade_proto::v1::{self, node::Role};

use super::{Live, eventually, root_channel, soon};

impl Live {
    /// Prepares one more node without starting it, and returns its index.
    pub fn add_node(&mut self) -> usize {
        let node = self.cluster.add_node().unwrap();
        self.channels.push(root_channel(&self.cluster, node));
        node
    }

    /// Starts one more node, and waits until it is ready.
    pub async fn join_node(&mut self) -> usize {
        let node = self.add_node();
        self.cluster.start_node(node).unwrap();
        self.node_ready(node).await;
        node
    }

    /// Returns the members as one node sees them.
    pub async fn members_at(&self, node: usize) -> Option<Vec<v1::Node>> {
        let mut client = LockServiceClient::new(self.channel(node));
        let status =
            soon("the node responds", client.get_status(v1::GetStatusRequest { local: false })).await;
        Some(status.ok()?.into_inner().nodes)
    }

    /// Waits until the cluster has exactly these voters and learners, and all of them run. The arguments are node indexes.
    pub async fn wait_for_members(&self, voters: &[usize], learners: &[usize]) {
        eventually(&format!("the voters are {voters:?} and the learners {learners:?}"), async || {
            let members = self.members_at(self.leader_now().await?.0).await?;
            let has = |node: &usize, roles: &[Role]| {
                members.iter().any(|member| {
                    member.client_address == self.address(*node) && roles.contains(&member.role())
                })
            };
            let has_all = voters.iter().all(|node| has(node, &[Role::Leader, Role::Follower]))
                && learners.iter().all(|node| has(node, &[Role::Learner]));
            (has_all && members.len() == voters.len() + learners.len()).then_some(())
        })
        .await;
    }

    /// Waits until a node has applied every log entry that is committed now.
    pub async fn wait_until_applied(&self, node: usize) {
        let leader = async || self.status(self.leader_now().await?.0).await;
        let committed = eventually("the leader responds", leader).await.nodes[0].committed;
        eventually("the node has applied the log", async || {
            self.status(node).await.filter(|status| status.nodes[0].applied >= committed)
        })
        .await;
    }

    /// Waits until a node has exited with code 2, and has logged this reason.
    pub async fn wait_for_refusal(&mut self, node: usize, reason: &str) {
        let code = eventually("the node exits", async || self.cluster.ended(node)).await;
        let log = self.cluster.log(node);
        assert!(code == Some(2) && log.contains(reason), "{code:?}: {log}");
    }
}
