//! Reads and changes the replicated settings of the cluster.
//!
//! The request handlers in this file return `None`, because they propose their commands and send their responses themselves.

use palisade_core::command::{ClusterVersion, Command, SetLimits, SetVersion};
use palisade_core::reply::{Refusal, Reply};
use palisade_proto::convert::admin::{self, Settings};
use palisade_proto::convert::refusal::refusal;
use palisade_proto::v1::{self, response};
use palisade_raft::{Proposal, newest_version};
use tokio::sync::oneshot;

use super::{Call, Coordinator};
use crate::error;

impl Call<'_> {
    pub(crate) fn set_settings(
        &self,
        request: &v1::SetSettingsRequest,
        respond: fn(&Reply) -> Option<response::Result>,
    ) -> Option<Proposal> {
        let Some(serving) = self.coordinator.state.serving() else { return self.fail(error::not_leader()) };
        let settings = request.settings.unwrap_or_default();
        let (coordinator, stream) = (self.coordinator.clone(), self.stream.clone());
        let (tag, session, received) = (self.tag, self.session, self.received);
        let (turn, has_ended) = oneshot::channel();
        let earlier = coordinator.leader.last_settings_change.lock().replace(has_ended);
        tokio::spawn(async move {
            // The command carries all settings. So it may be made only after the one before it is applied.
            if let Some(earlier) = earlier {
                let _ = earlier.await;
            }
            let call = Call { coordinator: &coordinator, stream: &stream, tag, session, received };
            let proposal = match coordinator.settings_command(&settings) {
                _ if coordinator.state.serving() != Some(serving) => call.fail(error::not_leader()),
                // The turn ends when the proposal has an outcome, which drops this closure.
                Ok(command) => call.command(Ok(command), move |reply| {
                    drop(turn);
                    respond(reply)
                }),
                Err(error) => call.fail(error),
            };
            // If the replica has stopped, the sink of the proposal sends an error to the client.
            let _ = coordinator.state.replica.submit(proposal.into_iter().collect()).await;
        });
        None
    }

    pub(crate) fn get_settings(&self) -> Option<Proposal> {
        let rights = self.rights();
        self.read(move |_, table| {
            response::Result::GetSettings(admin::get_settings(table, &rights, newest_version()))
        })
    }
}

impl Coordinator {
    /// Returns the command that changes the given settings and keeps the others.
    ///
    /// One command, `SetLimits`, carries all settings except the cluster version. The version has its own command, because a
    /// node that doesn't support the new version must stop when it reaches this entry.
    fn settings_command(&self, set: &v1::Settings) -> Result<Command, v1::Error> {
        let current = self.state.replica.read(Settings::of);
        let wanted = current.clone().with(set);
        if set.cluster_version.is_some() {
            let version = wanted.version;
            if (Settings { version: current.version, ..wanted }) != current {
                return Err(error::bad_argument(
                    "set the cluster version in a request without other settings",
                ));
            }
            // This node doesn't support the version, so it would be the first one to stop at the entry.
            if version > newest_version() || version == ClusterVersion::UNUSED {
                let refused = Refusal::Version { present: current.version, newest: newest_version() };
                return Err(refusal(&refused));
            }
            return Ok(Command::SetVersion(SetVersion { version }));
        }
        let Settings { limits, history, version: _ } = wanted;
        Ok(Command::SetLimits(SetLimits { limits, history }))
    }
}
