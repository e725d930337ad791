//! Reads the news of a session at the leader (`session_news.rs`), for the call `poll`.
//!
//! The response comes from the lock table, so a repeated call misses nothing. Only the leader may tell a client of a grant,
//! because it skips the lock-delay for grants that nobody was told of (`lease/unnotified.rs`).

use std::time::Duration;

use palisade_core::ids::{AcquisitionId, LogIndex, RequestNumber, SessionId};
use palisade_core::session::Session;
use palisade_core::table::LockTable;
use palisade_proto::convert;
use palisade_proto::v1::{self, response};
use palisade_raft::Proposal;

use super::bind::hash_key;
use super::session_news::Latest;
use super::{Call, ClientStream, Coordinator};
use crate::security::signer::{self, Unsigned};

/// Maximum number of grants in one response. For a relayed call, they are signed while the lock table is locked.
const GRANTS_MAX: usize = 256;

impl Call<'_> {
    pub(crate) fn poll(&self, request: &v1::PollRequest) -> Option<Proposal> {
        if request.wait_ms == 0 {
            return self.renew_with_news(request);
        }
        let coordinator = self.coordinator;
        if let Some(pause) = Coordinator::costly_pause_in(request)
            && coordinator.record_costly_pause(self.stream, self.session, pause)
        {
            coordinator.state.metrics.holder_pause.observe(pause.as_secs_f64());
        }
        let news = coordinator.read_for(self.stream, |table| {
            coordinator.news_of(self.stream, table, self.session, request.after)
        });
        match news {
            Ok(Ok(news)) => self.answer(response::Result::Poll(news)),
            Ok(Err(error)) | Err(error) => self.fail(error),
        }
    }
}

impl Coordinator {
    /// Returns the pause with which a poll explains the end of its client's local lease.
    pub(crate) fn costly_pause_in(request: &v1::PollRequest) -> Option<Duration> {
        (request.pause_ms > 0 && request.remaining_ms == Some(0))
            .then(|| Duration::from_millis(request.pause_ms))
    }

    /// Returns the news of a session after the public index `after`. Call it only for a response to the session's client.
    pub(super) fn news_of(
        &self,
        to: &ClientStream,
        table: &LockTable,
        id: SessionId,
        after: u64,
    ) -> Result<v1::PollResponse, v1::Error> {
        let session = table.session(id).ok_or_else(|| convert::refusal::refusal(&table.session_error(id)))?;
        self.note_client_learns_holds(table, id)?;
        let (latest, after) = (self.latest_news(table, id, session), log_index(table, after));
        let index = table.header().token_base.at(table.header().applied);
        let mut response = v1::PollResponse { index, ..v1::PollResponse::default() };
        if latest.end > after {
            let numbers = session.acquisitions.iter_full().map(|(number, _)| number.0).collect();
            response.active = Some(v1::ActiveNumbers { numbers });
        }
        if latest.grant > after {
            let mut numbers = session.acquisitions.granted_later(after);
            let grants = numbers.by_ref().take(GRANTS_MAX);
            response.granted =
                grants.filter_map(|number| self.signed_grant(to, table, id, number, index)).collect();
            response.also_granted = numbers.map(|number| number.0).collect();
        }
        if self.state.keyring.has_switched_within(Duration::from_millis(session.ttl.0)) {
            self.repeat_grants(to, table, id, session, &mut response);
        }
        let numbers = response.granted.iter().map(|grant| grant.number);
        response.after_release =
            numbers.filter(|&number| is_after_release(table, id, RequestNumber(number))).collect();
        Ok(response)
    }

    /// Adds the earlier grants of a session, signed with the new key. Otherwise a holder would send its old sequencer until the
    /// rotation drops that key. Each live session renews within its TTL, so it gets such a response.
    fn repeat_grants(
        &self,
        to: &ClientStream,
        table: &LockTable,
        id: SessionId,
        session: &Session,
        response: &mut v1::PollResponse,
    ) {
        let is_missing =
            |number: &RequestNumber| response.granted.iter().all(|grant| grant.number != number.0);
        let numbers = session.acquisitions.iter_full().map(|(number, _)| number).filter(is_missing);
        let grants = numbers.filter_map(|number| self.signed_grant(to, table, id, number, response.index));
        let repeated: Vec<_> = grants.take(GRANTS_MAX - response.granted.len()).collect();
        response.granted.extend(repeated);
    }

    /// The opening counts as an end. The key may have had an earlier session, whose waits the client still counts on.
    pub(crate) fn latest_news(&self, table: &LockTable, id: SessionId, session: &Session) -> Latest {
        let latest = self.news.latest(table, id);
        Latest { end: latest.end.max(session.opened), ..latest }
    }

    /// Returns the live session of a key, if this node has it.
    pub(crate) fn find_session<'a>(table: &'a LockTable, key: &str) -> Option<(SessionId, &'a Session)> {
        let id = table.session_of_key(&hash_key(key).ok()?)?;
        Some((id, table.session(id)?))
    }

    fn signed_grant(
        &self,
        to: &ClientStream,
        table: &LockTable,
        session: SessionId,
        number: RequestNumber,
        index: u64,
    ) -> Option<v1::BatchGrant> {
        let held = signer::sequencers(table, AcquisitionId { session, number }).into_iter().next()?;
        let (token, slot) = (held.token.get(), held.slot.0);
        let unsigned = Unsigned { part: 0, sequencer: held };
        let sequencer =
            self.state.keyring.key().map(|key| to.sign(key.signer(), unsigned)).unwrap_or_default();
        Some(v1::BatchGrant { number: number.0, index, token, slot, sequencer })
    }
}

fn is_after_release(table: &LockTable, session: SessionId, number: RequestNumber) -> bool {
    let part =
        table.grant(AcquisitionId { session, number }).and_then(|grant| grant.parts.into_iter().next());
    part.and_then(|part| part.inherited).is_some_and(|previous| previous.ended.is_release())
}

/// Returns the log index of an index as clients see it.
pub(crate) fn log_index(table: &LockTable, public: u64) -> LogIndex {
    LogIndex(public.saturating_sub(table.header().token_base.get()))
}
