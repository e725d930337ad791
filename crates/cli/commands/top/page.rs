//! Formats the page of `palisade top`: a summary of the cluster, a table of locks, and a list of rejected writes.

use palisade_proto::v1;

use super::super::status::sentence;
use super::Snapshot;
use crate::display::columns::Columns;
use crate::display::names::shown;
use crate::display::{columns, incident_details, view};
use crate::output::{Output, Tone};

/// PAUSE is the longest pause of the holder's process. LEFT is the least time that was left of its local lease when it sent
/// a keepalive.
const COLUMNS: Columns = Columns {
    header: &["LOCK", "TOKEN", "HOLDER", "HELD", "LEASE", "QUEUE", "PAUSE", "LEFT", "REJECTED"],
    names: &["LOCK", "HOLDER"],
    optional: &["LEFT", "PAUSE", "HELD", "TOKEN", "REJECTED", "LEASE"],
};
/// Maximum number of stale holders to show.
const REJECTIONS_SHOWN: usize = 10;
/// Width of the bar that shows the remaining lease, in characters.
const BAR_WIDTH: u64 = 10;

/// Returns the whole page with at most `limit` locks.
pub(super) fn all(output: Output, snapshot: &Snapshot, limit: usize) -> String {
    let (locks, _) = locks(snapshot, 0, limit);
    format!("{}\n\n{locks}{}", summary(output, snapshot), rejected(&snapshot.rejections.rejections))
}

/// Returns the state of the cluster in a sentence, and another one if a resource has accepted a late write.
pub(super) fn summary(output: Output, snapshot: &Snapshot) -> String {
    let rate = snapshot.entries_per_second.map_or(String::new(), |rate| format!(", {rate:.0} entries/s"));
    let state = columns::sentence(format!("{}{rate}", sentence(output, &snapshot.status)));
    let Some(write) = incident_details::latest_late_write(&snapshot.accepted_late_writes) else {
        return state;
    };
    let warning = format!("{}: {write} See: palisade incidents", output.paint(Tone::Bad, "LATE WRITE"));
    format!("{state}\n{}", columns::sentence(warning))
}

/// Returns a table of at most `limit` locks, the longest queue first. The first `skipped` locks are left out.
///
/// If fewer than `limit` locks would remain, fewer are skipped, so that the user can't scroll past the end. The second value is
/// the number that was really skipped.
pub(super) fn locks(snapshot: &Snapshot, skipped: usize, limit: usize) -> (String, usize) {
    let mut locks: Vec<&v1::Lock> = snapshot.locks.locks.iter().collect();
    locks.sort_by_key(|lock| std::cmp::Reverse(lock.queue.len()));
    let skipped = skipped.min(locks.len().saturating_sub(limit));
    let hidden = locks.len().saturating_sub(skipped + limit);
    let more = match (hidden, snapshot.locks.more) {
        (0, false) => String::new(),
        (hidden, false) => format!("\n{hidden} more"),
        (hidden, true) => format!("\nmore than {hidden} more"),
    };
    let rows = locks.into_iter().skip(skipped).take(limit).map(|lock| row(lock, &snapshot.sessions));
    (format!("{}{more}", COLUMNS.table(rows)), skipped)
}

/// Returns a line for each stale holder whose writes were rejected. Holders that keep retrying (rejection storms) come first.
pub(super) fn rejected(rejections: &[v1::Rejection]) -> String {
    let mut rejections: Vec<&v1::Rejection> = rejections.iter().collect();
    rejections.sort_by_key(|rejection| !rejection.storm);
    let lines = rejections.iter().take(REJECTIONS_SHOWN).map(|rejection| {
        let lock = rejection.stale.as_ref().map_or("", |stale| &stale.lock);
        format!("\n{lock}  {}", view::rejection_line(rejection))
    });
    let lines: String = lines.collect();
    let hidden = rejections.len().saturating_sub(REJECTIONS_SHOWN);
    let more = if hidden == 0 { String::new() } else { format!("\n{hidden} more rejected") };
    if lines.is_empty() { lines } else { format!("\n{lines}{more}") }
}

fn row(lock: &v1::Lock, sessions: &v1::ListSessionsResponse) -> [String; 9] {
    let dash = || "–".to_owned();
    let (name, queue) = (shown(&lock.name), lock.queue.len().to_string());
    let rejected: u64 =
        lock.rejections.iter().filter_map(|rejection| Some(rejection.stale.as_ref()?.count)).sum();
    let rejected = if rejected == 0 { dash() } else { rejected.to_string() };
    // Each lock has one row, so a semaphore is represented by the first slot that is in use.
    let slot = lock.slots.first();
    if let Some(held) = slot.and_then(|slot| slot.held.as_ref()) {
        let holder = held.holders.first();
        let session = holder.map_or(0, |holder| holder.session);
        let ttl = sessions.sessions.iter().find(|known| known.session == session).map(|known| known.ttl_ms);
        let health = holder.and_then(|holder| holder.health.as_ref());
        let pause = health.map(|health| health.pause_longest_ms);
        let remaining = health.and_then(|health| health.remaining_min_ms);
        return [
            name,
            held.token.to_string(),
            holder.map_or_else(dash, |holder| holder.client.clone()),
            view::ago(held.begun_at_us),
            format!("{} {}", bar(held.lease_remaining_ms, ttl), view::millis(held.lease_remaining_ms)),
            queue,
            pause.map_or_else(dash, |pause| {
                let long = ttl.is_some_and(|ttl| pause >= ttl / 2);
                format!("{}{}", view::millis(pause), if long { " !" } else { "" })
            }),
            remaining.map_or_else(dash, view::millis),
            rejected,
        ];
    }
    let delay = slot.and_then(|slot| slot.lock_delay.as_ref());
    let lease = delay.map_or_else(dash, |delay| format!("lock-delay {}", view::millis(delay.remaining_ms)));
    [name, dash(), dash(), dash(), lease, queue, dash(), dash(), rejected]
}

/// Returns a bar that shows how much of the TTL is left. Only an ended or unknown lease has an empty bar.
fn bar(remaining_ms: u64, ttl_ms: Option<u64>) -> String {
    let full = ttl_ms
        .filter(|ttl| *ttl > 0)
        .map_or(0, |ttl| (remaining_ms * BAR_WIDTH).div_ceil(ttl).min(BAR_WIDTH));
    (0..BAR_WIDTH).map(|step| if step < full { '█' } else { '░' }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rejection(client: &str, storm: bool) -> v1::Rejection {
        let stale = v1::StaleRejection {
            lock: "orders".into(),
            client: client.into(),
            token: 33,
            lowest_accepted: 34,
            count: 7,
            ..v1::StaleRejection::default()
        };
        v1::Rejection { resource: "db".into(), stale: Some(stale), storm, ..v1::Rejection::default() }
    }

    #[test]
    fn contended_locks_and_rejection_storms_come_first() {
        let health = v1::ProcessHealth {
            pause_longest_ms: 900,
            remaining_min_ms: Some(4_000),
            ..v1::ProcessHealth::default()
        };
        let holder = v1::Holder {
            session: 7,
            client: "worker-b".into(),
            health: Some(health),
            ..v1::Holder::default()
        };
        let held = v1::HeldSlot {
            token: 34,
            holders: vec![holder],
            lease_remaining_ms: 6_100,
            ..v1::HeldSlot::default()
        };
        let slot = v1::Slot { held: Some(held), ..v1::Slot::default() };
        let busy = v1::Lock {
            name: "orders".into(),
            slots: vec![slot],
            queue: vec![v1::Waiter::default()],
            rejections: vec![rejection("worker-a", true)],
            ..v1::Lock::default()
        };
        let idle = v1::Lock { name: "idle".into(), ..v1::Lock::default() };
        let session = v1::Session { session: 7, ttl_ms: 10_000, ..v1::Session::default() };
        let snapshot = Snapshot {
            accepted_late_writes: Vec::new(),
            status: v1::GetStatusResponse {
                state: v1::get_status_response::State::Healthy.into(),
                ..v1::GetStatusResponse::default()
            },
            locks: v1::ListLocksResponse { locks: vec![idle, busy], ..v1::ListLocksResponse::default() },
            sessions: v1::ListSessionsResponse {
                sessions: vec![session],
                ..v1::ListSessionsResponse::default()
            },
            rejections: v1::ListRejectionsResponse {
                rejections: vec![rejection("worker-c", false), rejection("worker-a", true)],
                ..v1::ListRejectionsResponse::default()
            },
            entries_per_second: Some(12.4),
        };
        let text = all(Output::PLAIN, &snapshot, 1);
        let lines: Vec<_> = text.lines().collect();
        assert!(lines[0].starts_with("Healthy: ") && lines[0].ends_with(", 12 entries/s"), "{text}");
        assert!(lines[3].starts_with("orders  34     worker-b"), "{text}");
        assert!(lines[3].contains("███████░░░ 6.1s") && lines[3].contains("0.9s"), "{text}");
        assert!(lines[3].ends_with("  7"), "{text}");
        assert_eq!(lines[4], "1 more");
        assert!(
            lines[6]
                .starts_with("orders  rejected: worker-a, token 33 below high-water mark 34, 7 times by db"),
            "{text}"
        );
        assert!(lines[6].ends_with("STORM: it keeps writing") && lines[7].contains("worker-c"), "{text}");
    }
}
