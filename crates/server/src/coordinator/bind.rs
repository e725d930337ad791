//! Binds a session to a client stream. The client presents the secret key of the session, for example after it has reconnected.
//! From then on, the stream may use the session and gets its events.

use palisade_core::ids::{AcquisitionId, KeyHash, SessionId};
use palisade_core::mode::Mode;
use palisade_core::session::{AcquisitionState, Session};
use palisade_core::table::LockTable;
use palisade_proto::convert;
use palisade_proto::v1::{self, response};
use palisade_raft::Proposal;
use sha2::{Digest, Sha256};

use super::Call;
use super::find_session::Lookup;

/// Maximum total size of the checkpoints of shared holds in one response, in bytes. Further ones are omitted. The table stores
/// the checkpoint of a lock once, but the response repeats it for each shared hold, so the table's limits don't bound this
/// size.
const SHARED_CHECKPOINT_BYTES_MAX: u64 = 1 << 20;

impl Call<'_> {
    /// Binds the session, and responds with what it holds and waits for. The table stays locked during both steps, so each
    /// change appears either in this response or as a later event.
    pub(crate) fn bind(&self, request: &v1::BindRequest) -> Option<Proposal> {
        let id = match self.session_of_key(&request.key) {
            Ok(Lookup::Found(id)) => id,
            Ok(Lookup::AnsweredLater) => return None,
            Err(error) => return self.fail(error),
        };
        let answered = self.coordinator.read_for(self.stream, |table| {
            // A grant that the client never learned of needs no lock-delay. This response lists all grants, so from now on
            // they need one if the session expires.
            if let Err(error) = self.coordinator.note_client_learns_holds(table, id) {
                return self.fail(error);
            }
            let result = match table.session(id) {
                None => response::Result::Error(convert::refusal::refusal(&table.session_error(id))),
                Some(session) => {
                    self.coordinator.leader.event_routes.bind(id, self.stream);
                    response::Result::Bind(bind_response(table, id, session))
                }
            };
            Call { session: id, ..*self }.answer(result)
        });
        answered.unwrap_or_else(|error| self.fail(error))
    }
}

fn bind_response(table: &LockTable, id: SessionId, session: &Session) -> v1::BindResponse {
    let mut checkpoint_bytes = 0;
    let listed = session.acquisitions.iter().map(|(number, acquisition)| {
        let mut grant = match acquisition.state {
            AcquisitionState::Waiting => None,
            AcquisitionState::Holding { .. } => table.grant(AcquisitionId { session: id, number }),
        };
        for part in
            grant.iter_mut().flat_map(|grant| &mut grant.parts).filter(|part| part.mode == Mode::Shared)
        {
            checkpoint_bytes += part.inherited.as_ref().map_or(0, |previous| previous.checkpoint.size());
            part.inherited.take_if(|_| checkpoint_bytes > SHARED_CHECKPOINT_BYTES_MAX);
        }
        (number, grant)
    });
    convert::session::bound(listed)
}

/// Validates a session key and returns its hash. Nodes store only this hash, so reading their data isn't enough to use a
/// session. The fixed prefix makes the hash differ from the one that another system may store for the same secret.
pub fn hash_key(key: &str) -> Result<KeyHash, v1::Error> {
    convert::session::check_key(key)?;
    Ok(KeyHash(Sha256::new().chain_update("palisade session key\0").chain_update(key).finalize().into()))
}
