//! Handles the requests of admins that remove nodes or move the leader. The module `members` makes the changes.

use palisade_core::ids::NodeName;
use palisade_proto::convert::BadArgument;
use palisade_proto::v1::{self, response};
use palisade_raft::Proposal;

use super::Call;
use crate::error;
use crate::members::{MEMBERS_MAX, move_leader, remove_nodes};

impl Call<'_> {
    pub(crate) fn remove_nodes(&self, request: &v1::RemoveNodesRequest) -> Option<Proposal> {
        let (state, names) = (self.coordinator.state.clone(), request.names.clone());
        let change = async move { remove_nodes(&state, &names).await.map(response::Result::RemoveNodes) };
        self.change_nodes("remove_nodes", &request.names, change)
    }

    pub(crate) fn move_leader(&self, request: &v1::MoveLeaderRequest) -> Option<Proposal> {
        let (state, leader) = (self.coordinator.state.clone(), request.name.clone());
        self.change_nodes("move_leader", std::slice::from_ref(&request.name), async move {
            move_leader(&state, &leader).await?;
            Ok(response::Result::MoveLeader(v1::MoveLeaderResponse { leader }))
        })
    }

    /// Validates the node names, and runs `change` in its own task, because it can take several log entries. The task sends the
    /// response. If this node stops leading first, the outcome is unknown.
    ///
    /// Always returns `None`, because the caller has nothing to propose to the log.
    fn change_nodes(
        &self,
        operation: &str,
        names: &[String],
        change: impl Future<Output = Result<response::Result, v1::Error>> + Send + 'static,
    ) -> Option<Proposal> {
        if !(1..=MEMBERS_MAX).contains(&names.len()) {
            let text = format!("the request must name 1 to {MEMBERS_MAX} nodes, but names {}", names.len());
            return self.fail(error::bad_argument(text));
        }
        if let Some(bad) = names.iter().find_map(|name| NodeName::new(name).err()) {
            return self.fail(BadArgument::from(bad));
        }
        let Some(serving) = self.coordinator.state.serving() else { return self.fail(error::not_leader()) };
        self.coordinator.state.audit.node_change(&self.stream.caller, operation, &names.join(" "));
        let (state, stream, tag) = (self.coordinator.state.clone(), self.stream.clone(), self.tag);
        tokio::spawn(async move {
            let result = tokio::select! {
                result = change => result,
                () = state.stopped_serving(serving) => Err(error::outcome_unknown()),
            };
            let result = Some(result.unwrap_or_else(response::Result::Error));
            stream.answer(v1::Response { tag, session: 0, index: 0, renewed: false, result });
        });
        None
    }
}
