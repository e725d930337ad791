//! Formats locks as text: `lines` describes one lock for `palisade who`, and `rows` returns its rows in the table of
//! `palisade locks`. Other commands share the small helpers for times and names.

use std::time::Duration;

use palisade_host::{Clock, SystemClock};
pub(crate) use palisade_proto::convert::common::{ended_word as ended, mode_word as mode};
use palisade_proto::v1;

use super::names::shown;
use crate::output::span;

/// A holder's pauses, throttling and stolen CPU time are shown only if they reach this number of milliseconds.
const PAUSE_MIN_MS: u64 = 100;

/// Returns the time since `at_us`, which is in microseconds since 1970. That timestamp comes from a node's wall clock, so the
/// result is off by the difference between that clock and this machine's.
pub(crate) fn ago(at_us: u64) -> String {
    span(Duration::from_micros(SystemClock.wall_micros().saturating_sub(at_us)))
}

pub(crate) fn millis(ms: u64) -> String {
    span(Duration::from_millis(ms))
}

pub(crate) fn client(name: &str) -> &str {
    if name.is_empty() { "an unnamed client" } else { name }
}

/// Returns the name of a lock, followed by the slot unless it is 0.
pub(crate) fn slot_name(lock: &str, slot: u32) -> String {
    if slot == 0 { shown(lock) } else { format!("{}[{slot}]", shown(lock)) }
}

/// Returns a number with its noun, such as `1 task` or `3 tasks`.
pub(crate) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

pub(crate) fn is_held(lock: &v1::Lock) -> bool {
    lock.slots.iter().any(|slot| slot.held.is_some())
}

/// Returns the output of `palisade who`.
pub(crate) fn lines(lock: &v1::Lock) -> String {
    let mut lines: Vec<String> = lock.slots.iter().map(|slot| slot_line(lock, slot)).collect();
    // If the API lists no slot, all slots are free.
    if lines.is_empty() {
        lines.push(format!("{}   free", shown(&lock.name)));
    }
    let mut previous_and_queue = Vec::new();
    if let Some(previous) = &lock.previous {
        let how = ended(previous.ended).unwrap_or("ended");
        let (name, token) = (client(&previous.client), previous.token);
        previous_and_queue
            .push(format!("previous: {name}, token {token}, {how} {} ago", ago(previous.ended_at_us)));
    }
    if !lock.queue.is_empty() {
        let waiter =
            |waiter: &v1::Waiter| format!("{} ({})", client(&waiter.client), ago(waiter.enqueued_at_us));
        previous_and_queue
            .push(format!("queue: {}", lock.queue.iter().map(waiter).collect::<Vec<_>>().join(", ")));
    }
    if !previous_and_queue.is_empty() {
        lines.push(previous_and_queue.join("      "));
    }
    lines.extend(lock.rejections.iter().map(rejection_line));
    lines.join("\n")
}

/// Returns a line about a stale holder whose writes a resource rejected.
pub(crate) fn rejection_line(rejection: &v1::Rejection) -> String {
    let stale = rejection.stale.clone().unwrap_or_default();
    let times = if stale.count == 1 { "once".to_owned() } else { format!("{} times", stale.count) };
    let storm = if rejection.storm { "   STORM: it keeps writing" } else { "" };
    format!(
        "rejected: {}, token {} below {} {}, {times} by {}, last {} ago{storm}",
        client(&stale.client),
        stale.token,
        if stale.by_floor { "token floor" } else { "high-water mark" },
        stale.lowest_accepted,
        rejection.resource,
        millis(rejection.last_ago_ms),
    )
}

/// Returns what a holder reported about its process, such as ` (paused for 1.5s)`, or an empty text if nothing is worth showing.
fn health(health: &v1::ProcessHealth) -> String {
    let reported = [
        (health.pause_longest_ms, "paused for"),
        (health.throttled_ms, "throttled for"),
        (health.stolen_ms, "CPU stolen for"),
    ];
    let words = reported.into_iter().filter(|(ms, _)| *ms >= PAUSE_MIN_MS);
    let words: Vec<String> = words.map(|(ms, what)| format!("{what} {}", millis(ms))).collect();
    if words.is_empty() { String::new() } else { format!(" ({})", words.join(", ")) }
}

fn slot_line(lock: &v1::Lock, slot: &v1::Slot) -> String {
    let name = match lock.capacity {
        0 | 1 => shown(&lock.name),
        capacity => format!("{} slot {} of {capacity}", shown(&lock.name), slot.slot),
    };
    if let Some(held) = &slot.held {
        let holders = held.holders.iter().map(|holder| {
            let health = holder.health.as_ref().map(health).unwrap_or_default();
            format!(
                "{} (session {}) for {}{health}",
                client(&holder.client),
                holder.session,
                ago(holder.granted_at_us)
            )
        });
        let lease = match held.lease_remaining_ms {
            // The remaining time is unknown.
            0 => String::new(),
            remaining => format!(", lease ends in {}", millis(remaining)),
        };
        let holders = holders.collect::<Vec<_>>().join(", ");
        return format!("{name}   {}   token {}   held by {holders}{lease}", mode(held.mode), held.token);
    }
    if let Some(delay) = &slot.lock_delay {
        let remaining = match delay.remaining_ms {
            // The remaining time is unknown, so show the whole lock-delay.
            0 => format!("at most {}", millis(delay.delay_ms)),
            remaining => millis(remaining),
        };
        return format!("{name}   in lock-delay for {remaining} after token {}", delay.ended_token);
    }
    format!("{name}   free")
}

/// Returns the rows of `palisade locks`: one for each listed slot, or a single one if all slots are free.
pub(crate) fn rows(lock: &v1::Lock) -> Vec<Vec<String>> {
    let queue = lock.queue.len().to_string();
    let row = |slot: &v1::Slot| {
        let name = if lock.capacity > 1 {
            format!("{}[{}]", shown(&lock.name), slot.slot)
        } else {
            shown(&lock.name)
        };
        let dash = || "–".to_owned();
        let (mode, token, holder, since, lease) = match (&slot.held, &slot.lock_delay) {
            (Some(held), _) => {
                let holders: Vec<&str> = held.holders.iter().map(|holder| client(&holder.client)).collect();
                let lease =
                    if held.lease_remaining_ms == 0 { dash() } else { millis(held.lease_remaining_ms) };
                (mode(held.mode), held.token.to_string(), holders.join(","), ago(held.begun_at_us), lease)
            }
            (None, Some(delay)) => {
                let remaining = if delay.remaining_ms == 0 { dash() } else { millis(delay.remaining_ms) };
                ("delay", dash(), dash(), dash(), remaining)
            }
            (None, None) => ("free", dash(), dash(), dash(), dash()),
        };
        vec![name, mode.to_owned(), token, holder, since, lease, queue.clone()]
    };
    if lock.slots.is_empty() {
        return vec![row(&v1::Slot::default())];
    }
    lock.slots.iter().map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held(health: Option<v1::ProcessHealth>) -> v1::Lock {
        let holder = v1::Holder { session: 7, client: "worker-b".into(), health, ..v1::Holder::default() };
        let held = v1::HeldSlot {
            token: 1_800_000_000_000_034,
            mode: v1::Mode::Exclusive.into(),
            holders: vec![holder],
            lease_remaining_ms: 6_100,
            ..v1::HeldSlot::default()
        };
        v1::Lock {
            name: "orders/shard-7".into(),
            capacity: 1,
            slots: vec![v1::Slot { held: Some(held), ..v1::Slot::default() }],
            previous: Some(v1::PreviousHold {
                client: "worker-a".into(),
                token: 33,
                ended: v1::EndReason::Expired.into(),
                ..v1::PreviousHold::default()
            }),
            ..v1::Lock::default()
        }
    }

    #[test]
    fn lines_show_the_holder_and_the_previous_one() {
        let text = lines(&held(None));
        assert!(
            text.starts_with(
                "orders/shard-7   exclusive   token 1800000000000034   held by worker-b (session 7)"
            ),
            "{text}"
        );
        assert!(text.contains("lease ends in 6.1s\nprevious: worker-a, token 33, expired "), "{text}");
    }

    #[test]
    fn lines_show_long_pauses_of_a_holder() {
        let health =
            v1::ProcessHealth { pause_longest_ms: 1_500, throttled_ms: 99, ..v1::ProcessHealth::default() };
        let text = lines(&held(Some(health)));
        assert!(text.contains("(paused for 1.5s), lease ends in"), "{text}");
    }

    #[test]
    fn lines_show_rejected_writes_with_both_tokens() {
        let stale = v1::StaleRejection {
            token: 33,
            lowest_accepted: 34,
            client: "worker-a".into(),
            count: 12,
            ..v1::StaleRejection::default()
        };
        let rejection = v1::Rejection {
            resource: "orders-db".into(),
            stale: Some(stale),
            last_ago_ms: 400,
            storm: true,
            ..v1::Rejection::default()
        };
        let text = lines(&v1::Lock { rejections: vec![rejection], ..held(None) });
        let last = "rejected: worker-a, token 33 below high-water mark 34, 12 times by orders-db, last 0.4s ago   STORM: it keeps writing";
        assert_eq!(text.lines().last(), Some(last));
    }

    #[test]
    fn a_lock_without_slots_is_free() {
        let free = v1::Lock { name: "idle".into(), ..v1::Lock::default() };
        assert_eq!(lines(&free), "idle   free");
        assert_eq!(rows(&free), [["idle", "free", "–", "–", "–", "–", "0"]]);
    }
}
