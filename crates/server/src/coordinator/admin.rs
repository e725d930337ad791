//! Reads and changes the replicated settings of the cluster.
//!
//! The request handlers in this file return a proposal for the log if the request changes something. For a read or an error,
//! they send the response themselves and return `None`.

use palisade_core::command::{Command, SetLimits, SetVersion};
use palisade_core::reply::{Refusal, Reply};
use palisade_proto::convert::admin::{self, Settings};
use palisade_proto::convert::refusal::refusal;
use palisade_proto::v1::{self, response};
use palisade_raft::{Proposal, newest_version};

use super::{Call, Coordinator};
use crate::error;

impl Call<'_> {
    pub(crate) fn set_settings(
        &self,
        request: &v1::SetSettingsRequest,
        respond: fn(&Reply) -> Option<response::Result>,
    ) -> Option<Proposal> {
        let settings = request.settings.unwrap_or_default();
        match self.coordinator.settings_command(&settings) {
            Ok(command) => self.command(Ok(command), respond),
            Err(error) => self.fail(error),
        }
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
        let current = self.replica.read(Settings::of);
        let wanted = current.clone().with(set);
        if set.cluster_version.is_some() {
            let version = wanted.version;
            if (Settings { version: current.version, ..wanted }) != current {
                return Err(error::bad_argument(
                    "set the cluster version in a request without other settings",
                ));
            }
            // This node doesn't support the version, so it would be the first one to stop at the entry.
            if version > newest_version() {
                let refused = Refusal::Version { present: current.version, newest: newest_version() };
                return Err(refusal(&refused));
            }
            return Ok(Command::SetVersion(SetVersion { version }));
        }
        let Settings { limits, history, version: _ } = wanted;
        Ok(Command::SetLimits(SetLimits { limits, history }))
    }
}
