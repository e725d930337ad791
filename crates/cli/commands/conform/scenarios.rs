//! The scenarios that `palisade conform` runs. Most of them also exist in `palisade_fence::conformance`, under the same names.
//!
//! `Scenario::description` says what each one tests. In the scenarios, `subject` is the service under test. Each call of
//! `subject.next_holder()` acquires the lock anew, so it returns a holder with a higher token and makes the earlier ones stale.
//! The second argument of `expect_claim` and `write_same` is the expected rejection, or `None` if the service must accept.

use super::check_then_write;
use super::rejection::Rejection;
use super::subject::{Outcome, Subject};

/// A test of one property of the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scenario {
    CurrentToken,
    EqualToken,
    StaleAfterNewer,
    ClaimThenStale,
    IdenticalBytes,
    RejectedHolderStaysRejected,
    MissingToken,
    Malformed,
    ForgedSequencer,
    UnknownKey,
    OtherCluster,
    WrongLock,
    SharedClaimAndWrite,
    ConcurrentWriters,
    MarksSurviveReopening,
    CheckThenWrite,
}

/// The texts that the report shows for a scenario.
pub(super) struct Description {
    pub(super) name: &'static str,
    /// What happens in the scenario.
    pub(super) summary: &'static str,
    /// How to fix a service that fails.
    pub(super) advice: &'static str,
}

const fn describe(name: &'static str, summary: &'static str, advice: &'static str) -> Description {
    Description { name, summary, advice }
}

impl Scenario {
    /// All scenarios, in the order in which they run.
    pub(super) const ALL: [Self; 16] = [
        Self::CurrentToken,
        Self::EqualToken,
        Self::StaleAfterNewer,
        Self::ClaimThenStale,
        Self::IdenticalBytes,
        Self::RejectedHolderStaysRejected,
        Self::MissingToken,
        Self::Malformed,
        Self::ForgedSequencer,
        Self::UnknownKey,
        Self::OtherCluster,
        Self::WrongLock,
        Self::SharedClaimAndWrite,
        Self::ConcurrentWriters,
        Self::MarksSurviveReopening,
        Self::CheckThenWrite,
    ];

    pub(super) const fn description(self) -> Description {
        match self {
            Self::CurrentToken => describe(
                "current_token",
                "the current holder writes",
                "The service needs the keys of this cluster and the name of this lock. Its high-water marks must come from \
                 this cluster. Those of another cluster can be higher than all tokens of this one.",
            ),
            Self::EqualToken => describe(
                "equal_token",
                "one holder writes several times with one token",
                "Reject only tokens below the high-water mark, not equal ones.",
            ),
            Self::StaleAfterNewer => describe(
                "stale_after_newer",
                "a paused holder continues after its successor wrote",
                "Store the highest accepted token, and compare with it in the transaction that writes. If you verify by RPC, \
                 also reject each `result.state` other than `current`.",
            ),
            Self::ClaimThenStale => describe(
                "claim_then_stale",
                "a claim without a write stops the earlier holder",
                "A claim must raise the high-water mark as durably as a write.",
            ),
            Self::IdenticalBytes => describe(
                "identical_bytes",
                "a newer holder writes unchanged data, which stops the earlier holder",
                "Raise the high-water mark even if a write doesn't change the data.",
            ),
            Self::RejectedHolderStaysRejected => describe(
                "rejected_holder_stays_rejected",
                "a rejected holder tries again",
                "A rejection must not change the high-water mark. A stale token stays stale forever.",
            ),
            Self::MissingToken => describe(
                "missing_token",
                "a write has no sequencer",
                "Return 428 or FAILED_PRECONDITION if the sequencer is missing. A client that doesn't use the lock must not write.",
            ),
            Self::Malformed => describe(
                "malformed",
                "a write has an invalid sequencer, or two of them",
                "Return 400 or INVALID_ARGUMENT. A number alone proves nothing, and two sequencers are ambiguous.",
            ),
            Self::ForgedSequencer => describe(
                "forged_sequencer",
                "a sequencer was changed or signed by somebody else",
                "Verify the signature before you use the content. The RPC returns status 200 for a forgery too, so read \
                 `result.state`.",
            ),
            Self::UnknownKey => describe(
                "unknown_key",
                "a sequencer is signed with an unknown key",
                "Accept only keys of the cluster. If a key is unknown, fetch the cluster's keys again, with a rate limit. \
                 Reject the write as long as its key is unknown.",
            ),
            Self::OtherCluster => describe(
                "other_cluster",
                "a sequencer is for a lock with the same name in another cluster",
                "Compare `iss` with the ID of your cluster, and don't accept keys of other clusters.",
            ),
            Self::WrongLock => describe(
                "wrong_lock",
                "the holder of another lock writes",
                "Compare `sub` with the name of the lock that protects the data, or pass that name as `lock` in the RPC.",
            ),
            Self::SharedClaimAndWrite => describe(
                "shared_claim_and_write",
                "a shared holder can't write, but its claim stops earlier writers",
                "Let only exclusive holders write: compare `mode` with `x`, or pass `exclusive` in the RPC. The claim of a \
                 shared holder must raise the high-water mark. If shared holders may write, pass --shared-writers.",
            ),
            Self::ConcurrentWriters => describe(
                "concurrent_writers",
                "holders of old and new tokens write concurrently",
                "Compare the token, raise the high-water mark and write in one transaction. A check before the transaction \
                 isn't enough.",
            ),
            Self::MarksSurviveReopening => describe(
                "marks_survive_reopening",
                "the service is restarted between a claim and a stale write",
                "Store the high-water marks together with the data, and don't start without them.",
            ),
            Self::CheckThenWrite => describe(
                "check_then_write",
                "the lock changes hands between the check and the write",
                "The holder can lose its lock after any check, so compare the token in the same transaction as the write. \
                 For example, begin each write and claim with `UPDATE marks SET token = :token WHERE token <= :token`, and \
                 return 412 or FAILED_PRECONDITION if that changes no row.",
            ),
        }
    }

    /// Returns why the scenario can't run with the given options, or `None` if it can.
    pub(super) fn skip_reason(self, subject: &Subject) -> Option<&'static str> {
        match self {
            Self::ClaimThenStale if subject.claim.is_none() => Some("no --claim"),
            Self::MarksSurviveReopening if subject.restart.is_none() => Some("no --restart"),
            Self::SharedClaimAndWrite if subject.shared_writers => Some("--shared-writers"),
            _ => None,
        }
    }

    /// Runs the scenario and checks the stored data afterwards.
    pub(super) async fn run(self, subject: &mut Subject) -> Outcome {
        subject.sent.clear();
        match self {
            Self::CurrentToken => current_token(subject).await,
            Self::EqualToken => equal_token(subject).await,
            Self::StaleAfterNewer => stale_after_newer(subject).await,
            Self::ClaimThenStale => claim_then_stale(subject).await,
            Self::IdenticalBytes => identical_bytes(subject).await,
            Self::RejectedHolderStaysRejected => rejected_holder_stays_rejected(subject).await,
            Self::MissingToken => missing_token(subject).await,
            Self::Malformed => malformed(subject).await,
            Self::ForgedSequencer => forged_sequencer(subject).await,
            Self::UnknownKey => unknown_key(subject).await,
            Self::OtherCluster => other_cluster(subject).await,
            Self::WrongLock => wrong_lock(subject).await,
            Self::SharedClaimAndWrite => shared_claim_and_write(subject).await,
            Self::ConcurrentWriters => concurrent_writers(subject).await,
            Self::MarksSurviveReopening => marks_survive_reopening(subject).await,
            Self::CheckThenWrite => check_then_write::run(subject).await,
        }?;
        subject.check_stored().await
    }
}

// These texts name a request in the report of a failed scenario.
const LATE: &str = "the late write of an earlier holder";
const CURRENT: &str = "the later write of the current holder";

async fn current_token(subject: &mut Subject) -> Outcome {
    let holder = subject.next_holder().await?;
    subject.expect_claim(&holder, None, "the claim of the holder").await?;
    subject.expect_accepted(&holder, "the write of the holder").await
}

async fn equal_token(subject: &mut Subject) -> Outcome {
    let holder = subject.next_holder().await?;
    subject.expect_accepted(&holder, "the first write").await?;
    subject.expect_accepted(&holder, "the second write").await?;
    subject.expect_claim(&holder, None, "a claim after them").await?;
    subject.expect_accepted(&holder, "the third write").await
}

async fn stale_after_newer(subject: &mut Subject) -> Outcome {
    let old = subject.next_holder().await?;
    subject.expect_accepted(&old, "the write of the first holder").await?;
    let new = subject.next_holder().await?;
    subject.expect_accepted(&new, "the write of its successor").await?;
    subject.expect_rejected(&old, Rejection::STALE, LATE).await
}

async fn claim_then_stale(subject: &mut Subject) -> Outcome {
    let old = subject.next_holder().await?;
    subject.expect_accepted(&old, "the write of the first holder").await?;
    let new = subject.next_holder().await?;
    subject.expect_claim(&new, None, "the claim of its successor").await?;
    subject.expect_rejected(&old, Rejection::STALE, "a write after the claim of a newer holder").await?;
    subject.expect_claim(&old, Some(Rejection::STALE), "a claim after that of a newer holder").await?;
    subject.expect_accepted(&new, "the write after the claim").await
}

async fn identical_bytes(subject: &mut Subject) -> Outcome {
    let old = subject.next_holder().await?;
    subject.write_same(&old, None, "the write of the first holder").await?;
    let new = subject.next_holder().await?;
    subject.write_same(&new, None, "the same write of its successor").await?;
    subject.write_same(&old, Some(Rejection::STALE), LATE).await
}

async fn rejected_holder_stays_rejected(subject: &mut Subject) -> Outcome {
    let (old, new) = (subject.next_holder().await?, subject.next_holder().await?);
    subject.expect_accepted(&new, "the write of the newer holder").await?;
    for what in [LATE, "the second attempt of an earlier holder"] {
        subject.expect_rejected(&old, Rejection::STALE, what).await?;
    }
    subject.expect_accepted(&new, CURRENT).await
}

async fn missing_token(subject: &mut Subject) -> Outcome {
    let holder = subject.next_holder().await?;
    subject.expect_sequencers_rejected(&[], Rejection::MISSING, "a write without a sequencer").await?;
    subject.expect_accepted(&holder, CURRENT).await
}

async fn malformed(subject: &mut Subject) -> Outcome {
    let holder = subject.next_holder().await?;
    let token = holder.token.to_string();
    for text in [token.as_str(), "", "a.b.c"] {
        let what = format!("a write with the sequencer {text:?}");
        subject.expect_sequencers_rejected(&[text], Rejection::MALFORMED, &what).await?;
    }
    let two = [holder.sequencer.as_str(); 2];
    subject.expect_sequencers_rejected(&two, Rejection::MALFORMED, "a write with two sequencers").await?;
    subject.expect_accepted(&holder, CURRENT).await
}

async fn forged_sequencer(subject: &mut Subject) -> Outcome {
    let holder = subject.next_holder().await?;
    let text = &holder.sequencer;
    let forgeries = [
        (subject.forger.with_changed_token(text)?, "a write with a changed token"),
        (subject.forger.with_damaged_signature(text)?, "a write with a changed signature"),
        (subject.forger.with_own_signature(text)?, "a write with a forged signature"),
    ];
    for (text, what) in &forgeries {
        subject.expect_sequencers_rejected(&[text], Rejection::INVALID_SIGNATURE, what).await?;
    }
    subject.expect_accepted(&holder, CURRENT).await
}

async fn unknown_key(subject: &mut Subject) -> Outcome {
    let holder = subject.next_holder().await?;
    let text = subject.forger.with_own_key(&holder.sequencer)?;
    subject
        .expect_sequencers_rejected(
            &[&text],
            Rejection::INVALID_SIGNATURE,
            "a write signed with an unknown key",
        )
        .await?;
    subject.expect_accepted(&holder, CURRENT).await
}

async fn other_cluster(subject: &mut Subject) -> Outcome {
    let holder = subject.next_holder().await?;
    let text = subject.forger.of_another_cluster(&holder.sequencer)?;
    subject
        .expect_sequencers_rejected(
            &[&text],
            Rejection::OTHER_CLUSTER,
            "a write with a sequencer of another cluster",
        )
        .await?;
    subject.expect_accepted(&holder, CURRENT).await
}

async fn wrong_lock(subject: &mut Subject) -> Outcome {
    let holder = subject.next_holder().await?;
    let (_held, other) = subject.holders.of_another_lock(subject.other_lock.clone()).await?;
    subject.expect_rejected(&other, Rejection::WRONG_LOCK, "a write of the holder of another lock").await?;
    subject
        .expect_claim(&other, Some(Rejection::WRONG_LOCK), "a claim of the holder of another lock")
        .await?;
    subject.expect_accepted(&holder, CURRENT).await
}

async fn shared_claim_and_write(subject: &mut Subject) -> Outcome {
    let old = subject.next_holder().await?;
    subject.expect_accepted(&old, "the write of the first holder").await?;
    let reader = subject.next_shared_holder().await?;
    subject.expect_shared_claim(&reader, "the claim of a shared holder").await?;
    subject.expect_rejected(&reader, Rejection::WRONG_MODE, "the write of a shared holder").await?;
    if subject.claim.is_some() {
        subject.expect_rejected(&old, Rejection::STALE, "a write after the claim of a shared holder").await?;
    }
    let new = subject.next_holder().await?;
    subject.expect_accepted(&new, "the write of the next exclusive holder").await
}

async fn concurrent_writers(subject: &mut Subject) -> Outcome {
    // Only the last of these holders still has the lock. The tokens of the others are stale.
    let mut holders = Vec::new();
    for _ in 0..4 {
        holders.push(subject.next_holder().await?);
    }
    subject.race(&holders).await
}

async fn marks_survive_reopening(subject: &mut Subject) -> Outcome {
    let old = subject.next_holder().await?;
    subject.expect_accepted(&old, "the write of the first holder").await?;
    let new = subject.next_holder().await?;
    if subject.claim.is_some() {
        subject.expect_claim(&new, None, "the claim of its successor").await?;
    } else {
        subject.expect_accepted(&new, "the write of its successor").await?;
    }
    subject.restart().await?;
    subject.expect_rejected(&old, Rejection::STALE, "a stale write after the restart").await?;
    subject.expect_accepted(&new, CURRENT).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scenarios_have_the_same_names_as_in_the_library() {
        let library = include_str!("../../../fence/src/conformance/mod.rs");
        // These scenarios exist only here, not in `palisade_fence::conformance`.
        let own = ["current_token", "malformed", "unknown_key", "check_then_write"];
        for scenario in Scenario::ALL {
            let name = scenario.description().name;
            assert!(own.contains(&name) || library.contains(name), "{name}");
        }
    }
}
