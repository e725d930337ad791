//! Grants, locks, sessions and checks.

use serde_json::{Value, json};

use super::past::rejection;
use super::{each, ended, payload, some, token_base, wide};
use crate::convert::common::mode_word;
use crate::v1::{self, check_result::State};

pub fn grant(grant: &v1::Grant) -> Value {
    let sequencer = |part: &v1::GrantedPart| (!part.sequencer.is_empty()).then(|| part.sequencer.clone());
    let parts = each(&grant.parts, |part| {
        json!({
            "lock": part.lock,
            "slot": part.slot,
            "mode": mode_word(part.mode),
            "token": wide(part.token),
            "lock_delay_ms": wide(part.lock_delay_ms),
            "inherited": part.previous.as_ref().map(|previous| json!({
                "token": wide(previous.token),
                "client": previous.client,
                "ended": ended(previous.ended),
                "baton": payload(&previous.checkpoint),
                "baton_token": some(previous.checkpoint_token),
            })),
            "sequencer": sequencer(part),
        })
    });
    json!({
        "state": "granted",
        "session": wide(grant.session),
        "number": wide(grant.number),
        "grant_index": wide(grant.grant_index),
        "token": some(grant.token),
        "sequencer": grant.parts.first().and_then(sequencer),
        "hold_max_ms": some(grant.hold_max_ms),
        "progress_every_ms": some(grant.progress_timeout_ms),
        "parts": parts,
    })
}

pub fn lock(lock: &v1::Lock) -> Value {
    let first = lock.slots.iter().find(|slot| slot.slot == 0).and_then(|slot| slot.held.as_ref());
    let mut slots: Vec<Value> = lock.slots.iter().filter_map(taken_slot).collect();
    if slots.is_empty() && lock.capacity <= 1 {
        slots.push(json!({ "slot": 0, "state": "free" }));
    }
    let batons = lock.slots.iter().filter(|slot| slot.checkpoint_token != 0).map(
        |slot| json!({ "slot": slot.slot, "baton": payload(&slot.checkpoint), "token": wide(slot.checkpoint_token) }),
    );
    json!({
        "lock": lock.name,
        "capacity": lock.capacity.max(1),
        "capacity_set": lock.capacity_set,
        "held": lock.slots.iter().any(|slot| slot.held.is_some()),
        "token": first.map(|held| wide(held.token)),
        "index": first.map(|held| wide(held.begin_index)),
        "token_base": token_base(lock.token_base),
        "applied": wide(lock.index),
        "slots": slots,
        "queue": each(&lock.queue, waiter),
        "batons": batons.collect::<Value>(),
        "rejections": each(&lock.rejections, rejection),
        "previous": lock.previous.as_ref().map(|previous| json!({
            "session": wide(previous.session),
            "number": wide(previous.number),
            "client": previous.client,
            "token": wide(previous.token),
            "ended": ended(previous.ended),
            "ended_at_us": wide(previous.ended_at_us),
            "end_index": wide(previous.end_index),
        })),
    })
}

/// Returns `None` for a free slot.
fn taken_slot(slot: &v1::Slot) -> Option<Value> {
    if let Some(held) = &slot.held {
        return Some(json!({
            "slot": slot.slot,
            "state": "held",
            "mode": mode_word(held.mode),
            "token": wide(held.token),
            "index": wide(held.begin_index),
            "begun_at_us": wide(held.begun_at_us),
            "lease_left_ms": some(held.lease_remaining_ms),
            "holders": each(&held.holders, holder),
        }));
    }
    let delay = slot.lock_delay.as_ref()?;
    Some(json!({
        "slot": slot.slot,
        "state": "delayed",
        "began": wide(delay.begin_index),
        "ended_token": wide(delay.ended_token),
        "delay_ms": wide(delay.delay_ms),
        "left_ms": some(delay.remaining_ms),
        "guards": delay.resources,
        "confirmed": delay.confirmed,
        "kept_for": null,
    }))
}

pub fn holder(holder: &v1::Holder) -> Value {
    json!({
        "session": wide(holder.session),
        "number": wide(holder.number),
        "client": holder.client,
        "grant_index": wide(holder.grant_index),
        "granted_at_us": wide(holder.granted_at_us),
        "metadata": payload(&holder.metadata),
        "hold_max_ms": some(holder.hold_max_ms),
        "progress_every_ms": some(holder.progress_timeout_ms),
        "reported_index": some(holder.progress_index),
        "signals": holder.health.as_ref().map(signals),
    })
}

fn waiter(waiter: &v1::Waiter) -> Value {
    json!({
        "session": wide(waiter.session),
        "number": wide(waiter.number),
        "client": waiter.client,
        "owner": waiter.task,
        "mode": mode_word(waiter.mode),
        "permits": waiter.slots.max(1),
        "locks": if waiter.locks.len() > 1 { waiter.locks.as_slice() } else { &[] },
        "enqueued_at_us": wide(waiter.enqueued_at_us),
        "enqueue_index": wide(waiter.enqueue_index),
    })
}

pub fn locks(list: &v1::ListLocksResponse) -> Value {
    json!({ "locks": each(&list.locks, lock), "more": list.more, "applied": wide(list.index) })
}

pub fn sessions(list: &v1::ListSessionsResponse) -> Value {
    let sessions = each(&list.sessions, |session| {
        json!({
            "session": wide(session.session),
            "client": session.client,
            "owner": session.principal,
            "ttl_ms": wide(session.ttl_ms),
            "opened_at_us": wide(session.opened_at_us),
            "lease_left_ms": some(session.lease_remaining_ms),
            "holds": session.holding,
            "waits": session.waiting,
            "signals": session.health.as_ref().map(signals),
        })
    });
    json!({ "sessions": sessions, "more": list.more, "applied": wide(list.index) })
}

fn signals(health: &v1::ProcessHealth) -> Value {
    json!({
        "reported_ago_ms": wide(health.reported_ago_ms),
        "working": health.working,
        "pause_longest_ms": wide(health.pause_longest_ms),
        "pause_last_ms": wide(health.pause_last_ms),
        "throttled_ms": wide(health.throttled_ms),
        "stolen_ms": wide(health.stolen_ms),
        "left_least_ms": health.remaining_min_ms.map(wide),
    })
}

pub fn verdict(result: &v1::CheckResult) -> Value {
    let state = match result.state() {
        State::Current => "current",
        State::Superseded => "superseded",
        State::Ended => "ended",
        State::UnknownKey => "unknown_key",
        State::InvalidSignature => "forged",
        State::WrongLock => "wrong_lock",
        State::NeverGranted => "never_granted",
        State::Unspecified => "unknown",
    };
    json!({
        "current": result.state() == State::Current,
        "state": state,
        "ended": ended(result.ended),
        "superseded_by": some(result.superseded_by),
        "in_lock_delay": result.in_lock_delay,
        "lock": result.lock,
        "slot": result.slot,
        "mode": mode_word(result.mode),
        "token": some(result.token),
        "client": result.client,
        "key_id": result.key_id,
        "applied": wide(result.index),
        "message": result.message,
    })
}
