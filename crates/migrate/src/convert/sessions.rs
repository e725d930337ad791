//! Converts sessions and their requests. All sessions go to `root`, because the old release had no principals.

use std::collections::BTreeMap;

use anyhow::{Context, Result, anyhow};
use earlier as old;
use palisade_core::command::{AcquirePart, HoldOptions, LockDelay, Wait};
use palisade_core::ids::{AcquisitionId, KeyHash, Principal};
use palisade_core::reply::{Deadlock, DeadlockStep, EndReason, HolderView, LimitName, Refusal};
use palisade_core::session::{
    Acquisition, AcquisitionState, HeldPart, OutcomeKind, ProgressReports, RequestHash, RequestOutcome,
    Session,
};
use palisade_core::table::{EndedSession, TableContents};
use palisade_server::hash_key;
use sha2::{Digest, Sha256};

use super::values::{Convert, convert, entries};

const FNV_PRIME: u64 = 0x0000_0100_0000_01b3;

convert! {
    old::session::Session => Session: |session| {
        let acquisitions = session.acquisitions.iter().map(|(number, it)| Ok((number.convert()?, it.convert()?)));
        Session {
            // The first release stored only the SHA-256 of the secret, so the key can come from nothing else.
            key: hash_key(&base16ct::lower::encode_string(&session.secret.0)).map_err(|error| anyhow!(error.message))?,
            key_is_retired: false,
            principal: Principal::root(),
            client: session.client.convert()?,
            ttl: session.ttl.convert()?,
            opened: session.opened.convert()?,
            opened_at: session.opened_at.convert()?,
            last_command: session.last_command.convert()?,
            first_incomplete: session.mark.convert()?,
            highest: session.highest.convert()?,
            acquisitions: acquisitions.collect::<Result<_>>()?,
            outcomes: entries(&session.outcomes)?,
            ticks: session.ticks,
        }
    };
    old::session::Acquisition => Acquisition: |it| {
        let (mut parts, mut wait) = (it.parts.convert()?, it.wait.convert()?);
        let state = match &it.state {
            old::session::AcquisitionState::Waiting => AcquisitionState::Waiting,
            old::session::AcquisitionState::Holding { grant, held, reports } => AcquisitionState::Holding {
                grant: grant.convert()?,
                held: held.convert()?,
                reports: ProgressReports { first: reports.first.convert()?, last: reports.last.convert()?, number: reports.number },
            },
            // It was taken over, and gets its slots back after their lock-delay. Now it waits for as many slots.
            old::session::AcquisitionState::Kept { slots } => {
                let slots = slots.convert()?;
                for part in &mut parts {
                    part.slots = slots.iter().filter(|(lock, _)| *lock == part.lock).count().try_into()?;
                }
                parts.retain(|part| part.slots > 0);
                wait = Wait::Unlimited;
                AcquisitionState::Waiting
            }
        };
        Acquisition {
            content: request_hash(it),
            parts,
            wait,
            task: it.owner.convert()?,
            options: HoldOptions {
                hold_max: it.terms.hold_max.convert()?,
                progress_timeout: it.terms.progress_every.convert()?,
                metadata: it.terms.metadata.convert()?,
            },
            metadata_revision: it.metadata_revision,
            arrived: it.arrived.convert()?,
            arrived_at: it.arrived_at.convert()?,
            state,
        }
    };
    old::command::AcquirePart => AcquirePart: |part| AcquirePart {
        lock: part.lock.convert()?,
        mode: part.mode.convert()?,
        capacity: part.capacity,
        slots: part.permits,
        delay: match part.delay {
            old::command::LockDelay::Named(delay) => LockDelay::Explicit(delay.convert()?),
            old::command::LockDelay::Default(delay) => LockDelay::Default(delay.convert()?),
        },
        fenced_by: part.fenced_by.convert()?,
    };
    old::command::Wait => Wait: |wait| match wait {
        old::command::Wait::Try => Wait::Try,
        old::command::Wait::Bounded(time) => Wait::Timeout(time.convert()?),
        old::command::Wait::Session => Wait::Unlimited,
    };
    old::session::HeldPart => HeldPart: |part| HeldPart {
        lock: part.lock.convert()?,
        slot: part.slot.convert()?,
        mode: part.mode.convert()?,
        token: part.token.convert()?,
        delay: part.delay.convert()?,
        checkpoint_revision: part.baton_revision,
    };
    // The request is gone, so its hash can't be converted. Without one, each request with this number gets this outcome.
    old::session::Outcome => RequestOutcome: |outcome| RequestOutcome {
        content: None,
        how: match &outcome.how {
            old::session::OutcomeHow::Ended { ended, held } => {
                let held = held.iter().map(|(lock, slot, token)| Ok((lock.convert()?, slot.convert()?, token.convert()?)));
                OutcomeKind::Ended { ended: ended.convert()?, held: held.collect::<Result<_>>()? }
            }
            old::session::OutcomeHow::Refused(old) => match refusal(old)? {
                Some(refusal) => OutcomeKind::Refused(Box::new(refusal)),
                None => OutcomeKind::Ended { ended: EndReason::Refused, held: Vec::new() },
            },
        },
    };
    old::reply::HolderView => HolderView: |holder| HolderView {
        acquisition: holder.acquisition.convert()?,
        client: holder.client.convert()?,
        mode: holder.mode.convert()?,
        token: holder.token.convert()?,
        grant_index: holder.grant_index,
        granted_at: holder.granted_at.convert()?,
    };
    old::reply::CycleStep => DeadlockStep: |step| DeadlockStep {
        task: step.owner.convert()?,
        client: step.client.convert()?,
        acquisition: step.acquisition.convert()?,
        lock: step.lock.convert()?,
    };
}

/// Returns the hash that a repeated request has today.
///
/// Both hashes are FNV-1a over the same fields. But the old one left out deadlines and metadata if the request had none, where
/// today's adds 24 bytes of zeros.
fn request_hash(acquisition: &old::session::Acquisition) -> RequestHash {
    let old::session::Acquisition { content, parts, wait, owner, terms, metadata_revision, .. } = acquisition;
    let had_no_terms = if *metadata_revision == 0 {
        *terms == old::command::Terms::default()
    } else {
        // The metadata of the request was replaced. A lock-delay rule may also have filled in the resources of any part.
        let mut request = old::command::Acquire {
            session: old::ids::SessionId(0),
            number: None,
            mark: old::ids::RequestNumber(0),
            parts: parts.clone(),
            wait: *wait,
            owner: owner.clone(),
        };
        let fits =
            |request: &_| old::session::ContentHash::of(request, &old::command::Terms::default()) == *content;
        fits(&request) || {
            request.parts.iter_mut().for_each(|part| part.fenced_by.clear());
            fits(&request)
        }
    };
    RequestHash(content.0.wrapping_mul(FNV_PRIME.wrapping_pow(if had_no_terms { 24 } else { 0 })))
}

/// Converts the refusals that depend on the state of a lock. For others, a repeated request only learns that it was refused.
fn refusal(refusal: &old::reply::Refusal) -> Result<Option<Refusal>> {
    use old::reply::{LimitName as OldLimit, Refusal as Old};
    Ok(Some(match refusal {
        Old::Held { holder, waiting } => Refusal::Held { holder: holder.convert()?, waiting: *waiting },
        Old::Queue { waiting } => Refusal::Queue { waiting: *waiting },
        Old::InLockDelay { began, delay, ended } => {
            Refusal::InLockDelay { began: *began, delay: delay.convert()?, ended: ended.convert()? }
        }
        Old::CapacityDiffers { lock, asked } => {
            Refusal::CapacityMismatch { current: *lock, requested: *asked }
        }
        Old::TooManyPermits { capacity, permits } => {
            Refusal::TooManySlots { capacity: *capacity, slots: *permits }
        }
        Old::WouldDeadlock(cycle) => Refusal::WouldDeadlock(Deadlock { steps: cycle.steps.convert()? }),
        Old::DelayOutOfBounds { prefix, least, most } => Refusal::LockDelayOutOfRange {
            prefix: prefix.convert()?,
            least: least.convert()?,
            most: most.convert()?,
        },
        Old::LimitReached { limit, max } => {
            let limit = match limit {
                OldLimit::Locks => LimitName::Locks,
                OldLimit::AcquisitionsPerSession => LimitName::AcquisitionsPerSession,
                OldLimit::WaitersPerLock => LimitName::WaitersPerLock,
                OldLimit::OutcomesPerSession => LimitName::OutcomesPerSession,
                OldLimit::Sessions | OldLimit::Keys | OldLimit::DelayRules => return Ok(None),
            };
            Refusal::LimitReached { limit, max: *max }
        }
        _ => return Ok(None),
    }))
}

pub(super) fn ended(id: old::ids::SessionId, session: &old::table::EndedSession) -> Result<EndedSession> {
    Ok(EndedSession {
        ended: session.ended.convert()?,
        end: session.end.convert()?,
        ended_at: session.ended_at.convert()?,
        held: session.held.convert()?,
        client: session.client.convert()?,
        // The old table forgot the secret of an ended session. No key has this hash.
        key: KeyHash(Sha256::digest(format!("ended session {id}")).into()),
        key_is_retired: false,
        principal: Principal::root(),
    })
}

/// Adds the acquisitions that were taken over to the queues of their locks, at the place where they once arrived.
pub(super) fn queue_kept(
    sessions: &[(old::ids::SessionId, old::session::Session)],
    new: &mut TableContents,
) -> Result<()> {
    let mut locks: BTreeMap<_, _> = new.locks.iter_mut().map(|(name, lock)| (&*name, lock)).collect();
    for ((_, old), (id, session)) in sessions.iter().zip(&mut new.sessions) {
        let is_kept =
            |it: &old::session::Acquisition| matches!(it.state, old::session::AcquisitionState::Kept { .. });
        if !old.acquisitions.iter().any(|(_, it)| is_kept(&it)) {
            continue;
        }
        let mut acquisitions = Vec::new();
        for ((_, old), (number, acquisition)) in old.acquisitions.iter().zip(session.acquisitions.iter()) {
            let mut acquisition = acquisition.into_owned();
            for part in acquisition.parts.iter_mut().filter(|_| is_kept(&old)) {
                let lock = locks.get_mut(&part.lock).context("a session keeps a lock that doesn't exist")?;
                // An admin may have changed the capacity since the grant.
                (part.capacity, part.slots) = (lock.capacity, part.slots.min(lock.capacity));
                lock.queue.push(acquisition.arrived, AcquisitionId { session: *id, number });
            }
            acquisitions.push((number, acquisition));
        }
        session.acquisitions = acquisitions.into_iter().collect();
    }
    Ok(())
}
