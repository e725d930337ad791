//! Implements `check`, with which a resource asks whether a sequencer or a token is still current (`docs/internals/spec.md`, section 7).
//!
//! A hold that has ended stays ended, so any node that has applied the end can report it. Results such as "current" and
//! "unknown key" could be outdated on a follower. They need the leader, which first confirms its leadership.

use std::sync::Arc;

use palisade_core::ids::{ClientName, KeyId};
use palisade_core::table::{CheckResult, ClaimedHold, LockTable};
use palisade_proto::convert::sequencer::Claim;
use palisade_proto::convert::{self, expected};
use palisade_proto::v1::{self, check_result::State, response};
use palisade_raft::Proposal;

use super::{Call, Coordinator};
use crate::error;
use crate::signer::{SequencerError, Verified, is_granted_after};

/// One item of a check, after its signature was verified.
pub(crate) enum CheckItem {
    /// The item names a hold, which must be looked up in the lock table.
    Hold {
        hold: ClaimedHold,
        /// The log entry that granted the hold, with the token base added. A node that hasn't applied it yet doesn't know the
        /// hold, and must not report it as ended.
        grant_index: u64,
        /// The client that a sequencer names, and the key that signed it. Both are `None` if the caller sent a plain lock and
        /// token.
        client: Option<ClientName>,
        key: Option<KeyId>,
        /// If a rotation has retired that key, the last grant index that it is valid for.
        retired_at: Option<u64>,
    },
    /// The result is known without the table: invalid signature, unknown key, or another hold than expected.
    Done(v1::CheckResult),
}

impl Call<'_> {
    /// Starts a task that answers the check on the caller's stream. Always returns `None`, because a check writes nothing to the
    /// log.
    pub(crate) fn check(&self, request: &v1::CheckRequest) -> Option<Proposal> {
        let (coordinator, stream, tag) = (self.coordinator.clone(), self.stream.clone(), self.tag);
        let request = v1::HttpCheckRequest::from(request.clone());
        tokio::spawn(async move {
            let result = match coordinator.check_confirmed(&request.items).await {
                Ok(response) => response::Result::Check(response),
                Err(error) => response::Result::Error(error),
            };
            stream.answer(v1::Response { tag, session: 0, index: 0, renewed: false, result: Some(result) });
        });
        None
    }
}

impl Coordinator {
    /// Answers a check. If a result could be outdated, this node first confirms that it still leads.
    async fn check_confirmed(
        self: &Arc<Self>,
        requested: &[v1::HttpCheckItem],
    ) -> Result<v1::CheckResponse, v1::Error> {
        let items = self.verify_items(requested).await?;
        if let Some(response) = self.check_without_leader(&items) {
            return Ok(response);
        }
        self.leadership_checks.confirm().await.map_err(error::not_confirmed)?;
        let response = self.replica.read(|table| respond(table, &items));
        self.count_results(&response);
        Ok(response)
    }

    /// Verifies the signatures of a check. Fails if one item is malformed.
    pub(crate) async fn verify_items(
        self: &Arc<Self>,
        requested: &[v1::HttpCheckItem],
    ) -> Result<Vec<CheckItem>, v1::Error> {
        let claims = expected::claims(requested, self.config.api_limits.check_items_max)?;
        let mut items = Vec::with_capacity(claims.len());
        for (claim, requested) in claims.into_iter().zip(requested) {
            items.push(compare(self.verify_claim(claim).await?, requested));
        }
        Ok(items)
    }

    async fn verify_claim(&self, claim: Claim) -> Result<CheckItem, v1::Error> {
        match claim {
            Claim::Plain { presented, grant_index } => {
                // 0 means that the caller doesn't know the grant index. The token equals it, except for holders that
                // joined a shared lock later.
                let grant_index = if grant_index == 0 { presented.token.get() } else { grant_index };
                Ok(CheckItem::Hold {
                    hold: presented,
                    grant_index,
                    client: None,
                    key: None,
                    retired_at: None,
                })
            }
            Claim::Sequencer(text) if text.is_empty() => {
                let text = "the sequencer is empty; reject the request";
                Ok(CheckItem::Done(convert::sequencer::refused(State::InvalidSignature, text)))
            }
            Claim::Sequencer(text) => self.verify_sequencer(&text).await,
        }
    }

    /// Verifies the signature of a sequencer, unless the result is cached. Fails if too many verifications are running.
    async fn verify_sequencer(&self, text: &str) -> Result<CheckItem, v1::Error> {
        let keys = self.keyring.public_keys();
        let verified = match self.verifier.recall(text, &keys) {
            Some(verified) => Ok(verified),
            None => {
                let permit = self.verifying.clone().try_acquire_owned();
                let _permit = permit.map_err(|_| error::overloaded())?;
                // Verifying takes a while. Let other tasks run between two signatures.
                tokio::task::yield_now().await;
                self.verifier.verify(text, &keys)
            }
        };
        Ok(match verified {
            Ok(Verified { sequencer, key }) => CheckItem::Hold {
                hold: convert::sequencer::presented(&sequencer),
                grant_index: sequencer.grant_index,
                client: Some(sequencer.client),
                retired_at: keys.retired_at(&key),
                key: Some(key),
            },
            Err(why) => {
                let state = match &why {
                    SequencerError::UnknownKey(_) => State::UnknownKey,
                    SequencerError::Forged(_) => State::InvalidSignature,
                };
                CheckItem::Done(convert::sequencer::refused(state, why.to_string()))
            }
        })
    }

    /// Returns the response if this node can give it without the leader, because each item is invalid or its hold has ended.
    pub(crate) fn check_without_leader(&self, items: &[CheckItem]) -> Option<v1::CheckResponse> {
        let response = self.replica.read(|table| {
            let applied = table.header().token_base.at(table.header().applied);
            let certain = items.iter().all(|item| match item {
                // During a key rotation, the leader may already have a key that this node lacks.
                CheckItem::Done(result) => result.state() != State::UnknownKey,
                CheckItem::Hold { hold, grant_index, .. } => {
                    *grant_index <= applied && matches!(table.check(hold), CheckResult::Ended { .. })
                }
            });
            certain.then(|| respond(table, items))
        })?;
        self.count_results(&response);
        Some(response)
    }

    fn count_results(&self, response: &v1::CheckResponse) {
        for result in &response.results {
            self.metrics.sequencer_checked(result.state());
        }
    }
}

/// Refuses a hold that isn't the one that the caller expects.
fn compare(item: CheckItem, requested: &v1::HttpCheckItem) -> CheckItem {
    let CheckItem::Hold { hold, grant_index, key, .. } = &item else { return item };
    match expected::mismatch(requested, hold, *grant_index) {
        Some(result) => CheckItem::Done(v1::CheckResult { key_id: key_id(key.as_ref()), ..result }),
        None => item,
    }
}

fn respond(table: &LockTable, items: &[CheckItem]) -> v1::CheckResponse {
    let header = table.header();
    let index = header.token_base.at(header.applied);
    let results = items.iter().map(|item| match item {
        CheckItem::Done(result) => v1::CheckResult { index, ..result.clone() },
        CheckItem::Hold { hold, key, retired_at: Some(last), .. }
            if is_granted_after(table, hold.acquisition, *last) =>
        {
            let why = SequencerError::UnknownKey(key_id(key.as_ref()));
            v1::CheckResult { index, ..convert::sequencer::refused(State::UnknownKey, why.to_string()) }
        }
        CheckItem::Hold { hold, client, key, .. } => {
            let checked = table.check(hold);
            let client = client.as_ref().map(|name| name.as_str().to_owned()).unwrap_or_default();
            let result = convert::sequencer::result(hold, checked, header.token_base, header.applied);
            v1::CheckResult { client, key_id: key_id(key.as_ref()), ..result }
        }
    });
    v1::CheckResponse { results: results.collect() }
}

fn key_id(key: Option<&KeyId>) -> String {
    key.map(|id| id.as_str().to_owned()).unwrap_or_default()
}
