//! Implements `check`, with which a resource asks whether a sequencer or a token is still current (`docs/internals/spec.md`, section 7).
//!
//! A hold that has ended stays ended, so any node that has applied the end can report it. Results such as "current" and
//! "unknown key" could be outdated on a follower. They need the leader, which first confirms its leadership.

use std::sync::Arc;

use palisade_core::ids::{ClientName, KeyId};
use palisade_core::sequencer::Sequencer;
use palisade_core::sequencer_text;
use palisade_core::table::{CheckResult, ClaimedHold, LockTable};
use palisade_proto::convert::sequencer::Claim;
use palisade_proto::convert::{self, expected};
use palisade_proto::v1::{self, check_result::State, response};
use palisade_raft::Proposal;

use super::{Call, ClientStream, Coordinator};
use crate::error;
use crate::security::signer::{KeySet, SequencerError, Verification, Verified, is_granted_after};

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

/// The items of a check as far as the signature cache knows them. `None` stands for a sequencer that still needs verifying.
type Recalled = Vec<Option<CheckItem>>;

/// A check that the leader has yet to answer on a stream.
struct PendingCheck {
    coordinator: Arc<Coordinator>,
    stream: Arc<ClientStream>,
    tag: u64,
}

impl Call<'_> {
    /// Answers the check on the caller's stream. Always returns `None`, because a check writes nothing to the log.
    pub(crate) fn check(&self, request: &v1::CheckRequest) -> Option<Proposal> {
        let recalled = match self.coordinator.recall_items(&request.items) {
            Ok(recalled) => recalled,
            Err(error) => return self.fail(error),
        };
        let pending = PendingCheck {
            coordinator: self.coordinator.clone(),
            stream: self.stream.clone(),
            tag: self.tag,
        };
        // A holder sends the same sequencer with each request, so most checks need no task.
        if recalled.iter().all(Option::is_some) {
            pending.confirm(recalled.into_iter().flatten().collect());
            return None;
        }
        let requested = request.items.clone();
        tokio::spawn(async move {
            match pending.coordinator.verify_uncached(&requested, recalled).await {
                Ok(items) => pending.confirm(items),
                Err(error) => pending.answer(Err(error)),
            }
        });
        None
    }
}

impl PendingCheck {
    /// Answers the check. If a result could be outdated, this node first confirms that it still leads.
    fn confirm(self, items: Vec<CheckItem>) {
        let coordinator = self.coordinator.clone();
        if let Some(response) = coordinator.check_without_leader(&items) {
            return self.answer(Ok(response));
        }
        coordinator.leadership_checks.on_confirmed(Box::new(move |confirmed| {
            if let Err(why) = confirmed {
                return self.answer(Err(error::not_confirmed(why)));
            }
            let response = self.coordinator.state.replica.read(|table| respond(table, &items));
            self.coordinator.count_results(&response);
            self.answer(Ok(response));
        }));
    }

    fn answer(&self, outcome: Result<v1::CheckResponse, v1::Error>) {
        let result = Some(outcome.map_or_else(response::Result::Error, response::Result::Check));
        self.stream.answer(v1::Response { tag: self.tag, session: 0, index: 0, renewed: false, result });
    }
}

impl Coordinator {
    /// Verifies the signatures of a check. Fails if one item is malformed, or if too many verifications are waiting.
    pub(crate) async fn verify_items(
        &self,
        requested: &[v1::CheckItem],
    ) -> Result<Vec<CheckItem>, v1::Error> {
        self.verify_uncached(requested, self.recall_items(requested)?).await
    }

    fn recall_items(&self, requested: &[v1::CheckItem]) -> Result<Recalled, v1::Error> {
        let claims = convert::sequencer::claims(requested, self.state.config.api_limits.check_items_max)?;
        let keys = self.state.keyring.public_keys();
        let recall = |(claim, requested)| Some(compare(self.recall(claim, &keys)?, requested));
        Ok(claims.into_iter().zip(requested).map(recall).collect())
    }

    fn recall(&self, claim: Claim, keys: &KeySet) -> Option<CheckItem> {
        Some(match claim {
            Claim::Plain { presented, grant_index } => {
                // 0 means that the caller doesn't know the grant index. The token equals it, except for holders that
                // joined a shared lock later.
                let grant_index = if grant_index == 0 { presented.token.get() } else { grant_index };
                CheckItem::Hold { hold: presented, grant_index, client: None, key: None, retired_at: None }
            }
            Claim::Sequencer(text) if text.is_empty() => {
                let text = "the sequencer is empty; reject the request";
                CheckItem::Done(convert::sequencer::refused(State::InvalidSignature, text))
            }
            Claim::Sequencer(text) => item_of(Ok(self.verifications.verifier.recall(&text, keys)?), keys),
        })
    }

    async fn verify_uncached(
        &self,
        requested: &[v1::CheckItem],
        mut items: Recalled,
    ) -> Result<Vec<CheckItem>, v1::Error> {
        let uncached: Vec<usize> = (0..items.len()).filter(|at| items[*at].is_none()).collect();
        if !uncached.is_empty() {
            let texts = uncached.iter().map(|at| requested[*at].sequencer.clone()).collect();
            let keys = self.state.keyring.public_keys();
            let results =
                self.verifications.verify(texts, keys.clone()).await.ok_or_else(error::overloaded)?;
            for (at, result) in uncached.into_iter().zip(results) {
                items[at] = Some(compare(item_of(result, &keys), &requested[at]));
            }
        }
        items.into_iter().collect::<Option<_>>().ok_or_else(|| error::internal("a sequencer wasn't verified"))
    }

    /// Returns whether one of the sequencers needs the leader if it is genuine. Its claims aren't verified, so this may only
    /// decide which node verifies them. Fails if one item is malformed.
    pub(crate) fn seems_to_need_leader(&self, requested: &[v1::CheckItem]) -> Result<bool, v1::Error> {
        let claims = convert::sequencer::claims(requested, self.state.config.api_limits.check_items_max)?;
        Ok(claims.iter().zip(requested).any(|(claim, requested)| {
            let Claim::Sequencer(text) = claim else { return false };
            let Some(sequencer) = unverified(text) else { return false };
            let (hold, grant_index) = (convert::sequencer::presented(&sequencer), sequencer.grant_index);
            expected::mismatch(requested, &hold, grant_index).is_none()
                && !self.state.replica.read(|table| has_ended(table, &hold, grant_index))
        }))
    }

    /// Returns the response if this node can give it without the leader, because each item is invalid or its hold has ended.
    pub(crate) fn check_without_leader(&self, items: &[CheckItem]) -> Option<v1::CheckResponse> {
        let response = self.state.replica.read(|table| {
            let certain = items.iter().all(|item| match item {
                // During a key rotation, the leader may already have a key that this node lacks.
                CheckItem::Done(result) => result.state() != State::UnknownKey,
                CheckItem::Hold { hold, grant_index, .. } => has_ended(table, hold, *grant_index),
            });
            certain.then(|| respond(table, items))
        })?;
        self.count_results(&response);
        Some(response)
    }

    fn count_results(&self, response: &v1::CheckResponse) {
        for result in &response.results {
            self.state.metrics.sequencer_checked(result.state());
        }
    }
}

/// Returns false for a hold whose grant this node hasn't applied yet.
fn has_ended(table: &LockTable, hold: &ClaimedHold, grant_index: u64) -> bool {
    let applied = table.header().token_base.at(table.header().applied);
    grant_index <= applied && matches!(table.check(hold), CheckResult::Ended { .. })
}

fn unverified(text: &str) -> Option<Sequencer> {
    sequencer_text::parse(text).ok()?.sequencer_claims().ok()?.try_into().ok()
}

fn item_of(verification: Verification, keys: &KeySet) -> CheckItem {
    match verification {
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
    }
}

/// Refuses a hold that isn't the one that the caller expects.
fn compare(item: CheckItem, requested: &v1::CheckItem) -> CheckItem {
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
