//! Checks the promises that depend on time, and those that protect the data: leases, lock-delays, tokens and fences.

use std::collections::BTreeMap;
use std::time::Duration;

use palisade_core::reply::EndReason;

use super::call::{Call, Hold, Told};
use super::timeline::{Held, Timeline};

pub(super) fn check(calls: &[Call], timeline: &Timeline, slowest_clock: f64) -> Vec<String> {
    let mut errors = Vec::new();
    check_tokens(timeline, &mut errors);
    check_leases(calls, timeline, slowest_clock, &mut errors);
    check_overlaps(calls, &mut errors);
    check_revocations(calls, timeline, &mut errors);
    check_delays(timeline, slowest_clock, &mut errors);
    check_writes(calls, &mut errors);
    errors
}

pub(super) fn is_same_slot(a: &Hold, b: &Hold) -> bool {
    (&a.lock, a.slot) == (&b.lock, b.slot)
}

/// Checks invariant 1 once more, in case the reference has the same mistake as the lock table.
fn check_tokens(timeline: &Timeline, errors: &mut Vec<String>) {
    let mut earlier: Option<(&Hold, &Vec<Held>)> = None;
    for (hold, holders) in &timeline.holders {
        if holders.len() > 1 && holders.iter().any(|held| !held.shared) {
            errors.push(format!("{hold:?} was issued twice (invariant 1)"));
        }
        if let Some((before, holders_before)) = earlier.filter(|(before, _)| is_same_slot(before, hold))
            && holders_before.iter().any(|held| held.end.is_none_or(|(end, _)| end > holders[0].granted))
        {
            errors.push(format!("{hold:?} was granted before {before:?} had ended (invariant 1)"));
        }
        earlier = Some((hold, holders));
    }
}

/// Checks that only an admin ends a hold on which its client may still rely (invariants 4 and 5).
fn check_leases(calls: &[Call], timeline: &Timeline, slowest_clock: f64, errors: &mut Vec<String>) {
    for call in calls {
        let lasts_until =
            |held: &Held, time: Duration| held.end.is_none_or(|(end, _)| timeline.time(end) >= time);
        match &call.told {
            Told::Used { hold, .. }
                if !timeline
                    .holders_of(hold)
                    .any(|held| held.was_revoked() || lasts_until(held, call.end)) =>
            {
                errors.push(format!("a hold ended before its local lease (invariant 5): {call:?}"));
            }
            Told::Renewed { hold, ttl_ms } => {
                let promised = call.start + Duration::from_millis(*ttl_ms).div_f64(slowest_clock);
                let is_kept = |held: &Held| {
                    !matches!(held.end, Some((_, EndReason::Expired))) || lasts_until(held, promised)
                };
                if !timeline.holders_of(hold).any(is_kept) {
                    errors.push(format!(
                        "a session expired less than its TTL after a renewal (invariant 5): {call:?}"
                    ));
                }
            }
            _ => {}
        }
    }
}

/// Checks that two clients never work at the same time, unless both are shared holders with the same token.
pub(super) fn check_overlaps(calls: &[Call], errors: &mut Vec<String>) {
    let mut by_slot: BTreeMap<(&str, u32), Vec<_>> = BTreeMap::new();
    for call in calls {
        if let Told::Used { hold, shared } = &call.told {
            by_slot.entry((&hold.lock, hold.slot)).or_default().push((call, shared.then_some(hold.token)));
        }
    }
    for uses in by_slot.values_mut() {
        uses.sort_by_key(|(call, _)| (call.start, call.end));
        for (at, (first, shares)) in uses.iter().enumerate() {
            let overlapping = uses[at + 1..].iter().take_while(|(second, _)| second.start < first.end);
            for (second, _) in
                overlapping.filter(|(_, also_shares)| shares.is_none() || shares != also_shares)
            {
                errors.push(format!("two holders overlap: {first:?} and {second:?}"));
            }
        }
    }
}

/// Checks that an admin had asked for the end of each hold that the log ends in an admin's name (invariant 4).
fn check_revocations(calls: &[Call], timeline: &Timeline, errors: &mut Vec<String>) {
    for (hold, held) in timeline.holds().filter(|(_, held)| held.was_revoked()) {
        let Some((end, how)) = held.end else { continue };
        let has_same_session = |other: &Held| other.acquisition.session == held.acquisition.session;
        let asks_for_it = |call: &Call| match &call.told {
            Told::Revoked { hold: asked, .. } if call.start <= timeline.time(end) => {
                asked == hold
                    || (how == EndReason::ByAdmin && timeline.holders_of(asked).any(has_same_session))
            }
            _ => false,
        };
        if !calls.iter().any(asks_for_it) {
            errors.push(format!("entry {end} ends {hold:?}, but no admin had asked for it (invariant 4)"));
        }
    }
}

fn check_delays(timeline: &Timeline, slowest_clock: f64, errors: &mut Vec<String>) {
    for delay in &timeline.delays {
        let lasted = (timeline.time(delay.ended) - timeline.time(delay.began)).mul_f64(slowest_clock);
        if lasted < delay.length {
            let (lock, length, began) = (&delay.lock, delay.length, delay.began);
            errors.push(format!(
                "the lock-delay of {lock} from entry {began} lasted {lasted:?} of {length:?} (invariant 6)"
            ));
        }
    }
}

/// Checks that a resource rejects exactly the tokens that are lower than one that it has accepted (invariant 9).
pub(super) fn check_writes(calls: &[Call], errors: &mut Vec<String>) {
    let mut marks: BTreeMap<(&str, u32), u64> = BTreeMap::new();
    for call in calls {
        let Told::Wrote { hold, accepted } = &call.told else { continue };
        let mark = marks.entry((&hold.lock, hold.slot)).or_default();
        match (accepted, hold.token < *mark) {
            (true, true) => {
                errors.push(format!("a stale write was accepted after token {mark} (invariant 9): {call:?}"))
            }
            (false, false) => errors.push(format!("a write was rejected without a newer token: {call:?}")),
            (true, false) => *mark = hold.token,
            (false, true) => {}
        }
    }
}
