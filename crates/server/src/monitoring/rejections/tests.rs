//! Tests how reports are added up, listed and forgotten, and when a rejection storm begins and ends.

use palisade_core::ids::{ClientName, LockPrefix, Millis, Slot};
use palisade_core::rejections::{Reason, RejectedBy};
use palisade_core::rights::Right;
use palisade_core::token::Token;

use super::*;

fn now(seconds: u64) -> Now {
    let moment = Moment::from_nanos(0) + Duration::from_secs(1_000 + seconds);
    Now { moment, wall: WallTime((2_000 + seconds) * 1_000_000) }
}

fn token(number: u64) -> Token {
    Token::new(number).expect("a valid token")
}

/// Returns the report of a resource that rejected `count` writes with the token `presented`.
fn report(lock: &str, client: &str, presented: u64, lowest_accepted: u64, count: u64) -> Report {
    let holder = StaleHolder {
        lock: LockName::new(lock).expect("a valid name"),
        slot: Slot(0),
        presented: token(presented),
        client: ClientName::new(client).ok(),
        acquisition: None,
    };
    let mut rejections = palisade_core::rejections::Rejections::default();
    rejections.add_stale(
        holder,
        Refused { count, lowest_accepted: token(lowest_accepted), above: RejectedBy::HighWaterMark },
    );
    Report { resource: ResourceName::new("orders-db").expect("a valid name"), rejections, ago: Millis(0) }
}

fn list_all(rejections: &Rejections, at: Now) -> v1::ListRejectionsResponse {
    let prefix = LockPrefix::new("").expect("a valid prefix");
    rejections.list(
        &Listing { prefix, since: WallTime(0), limit: 1_000 },
        &Rights::from_iter([Right::ADMIN]),
        at.wall,
    )
}

#[test]
fn reports_of_one_holder_are_added_up() {
    let (rejections, metrics) = (Rejections::new(RejectionLimits::default()), Metrics::default());
    rejections.report(now(1), report("orders/7", "worker-a", 34, 74, 2), &History::default(), &metrics);
    rejections.report(now(3), report("orders/7", "worker-a", 34, 41, 1), &History::default(), &metrics);
    rejections.report(now(2), report("orders/8", "worker-b", 36, 37, 1), &History::default(), &metrics);
    let lock = LockName::new("orders/7").expect("a valid name");
    let [one] = &rejections.of(&lock, now(5).wall)[..] else { panic!("one holder") };
    // The lowest accepted token is that of the latest report (41). The largest gap is that of the first one (74 - 34).
    let refusal = one.stale.as_ref().expect("a refusal");
    assert_eq!((refusal.token, refusal.lowest_accepted, refusal.count, one.gap_max), (34, 41, 3, 40));
    assert_eq!((refusal.client.as_str(), one.resource.as_str(), one.storm), ("worker-a", "orders-db", false));
    assert_eq!((one.last_ago_ms, one.first_at_us, one.last_at_us), (2_000, 2_001_000_000, 2_003_000_000));
    let list = list_all(&rejections, now(5));
    let locks: Vec<_> = list.rejections.iter().filter_map(|one| Some(&*one.stale.as_ref()?.lock)).collect();
    assert_eq!((locks, list.known_since_us, list.more), (vec!["orders/7", "orders/8"], 0, false));
    rejections.reset(Reports::default(), &History::default(), &metrics);
    assert!(list_all(&rejections, now(6)).rejections.is_empty());
}

#[test]
fn lists_are_filtered_and_limited() {
    let (rejections, metrics) = (Rejections::new(RejectionLimits::default()), Metrics::default());
    for (second, lock) in [(1, "orders/7"), (2, "orders/8"), (3, "bills/1")] {
        rejections.report(now(second), report(lock, "w", 34, 41, 1), &History::default(), &metrics);
    }
    let list = |prefix: &str, since: Now, limit| {
        let prefix = LockPrefix::new(prefix).expect("a valid prefix");
        let list = rejections.list(
            &Listing { prefix, since: since.wall, limit },
            &Rights::from_iter([Right::ADMIN]),
            now(4).wall,
        );
        (list.rejections.len(), list.more)
    };
    assert_eq!(list("orders/", now(0), 10), (2, false));
    assert_eq!(list("orders/", now(2), 10), (1, false));
    assert_eq!(list("", now(0), 2), (2, true));
}

#[test]
fn the_holder_with_the_oldest_rejection_is_forgotten() {
    let (rejections, metrics) = (Rejections::new(RejectionLimits::default()), Metrics::default());
    // The leader remembers at most 1,000 stale holders, so it must forget 2 of these 1,002.
    for second in 1..=1_002 {
        rejections.report(
            now(second),
            report(&format!("lock/{second}"), "w", 34, 41, 1),
            &History::default(),
            &metrics,
        );
        // This holder is rejected again each second, so it is never the one with the oldest rejection.
        rejections.report(now(second), report("lock/1", "w", 34, 41, 1), &History::default(), &metrics);
    }
    let is_known = |lock| !rejections.of(&LockName::new(lock).expect("a valid name"), WallTime(0)).is_empty();
    assert_eq!(["lock/1", "lock/2", "lock/3", "lock/4"].map(is_known), [true, false, false, true]);
    let list = list_all(&rejections, now(1_003));
    assert_eq!((list.forgotten, list.known_since_us), (2, now(3).wall.0));
    assert_eq!(rejections.inner.lock().storms.len(), 1_000);
}

#[test]
fn storms_are_shown_and_counted_until_they_end() {
    let (rejections, metrics) = (Rejections::new(RejectionLimits::default()), Metrics::default());
    let active_storms = |at: Now| list_all(&rejections, at).rejections.iter().filter(|one| one.storm).count();
    // By default, a storm begins at 10 rejections of one holder, and ends after 10 s without a rejection.
    rejections.report(now(1), report("orders/7", "worker-a", 34, 41, 9), &History::default(), &metrics);
    assert_eq!(active_storms(now(1)), 0);
    rejections.report(now(2), report("orders/7", "worker-a", 34, 41, 1), &History::default(), &metrics);
    rejections.report(now(3), report("orders/7", "worker-b", 36, 41, 1), &History::default(), &metrics);
    assert_eq!((active_storms(now(3)), metrics.storms_active.get(), metrics.storms.get()), (1, 1, 1));
    rejections.end_storms(now(9).moment, &metrics);
    assert_eq!(active_storms(now(9)), 1);
    rejections.end_storms(now(20).moment, &metrics);
    assert_eq!((active_storms(now(20)), metrics.storms_active.get(), metrics.storms.get()), (0, 0, 1));
    rejections.report(now(30), report("orders/7", "worker-a", 34, 41, 10), &History::default(), &metrics);
    assert_eq!((active_storms(now(30)), metrics.storms.get()), (1, 2));
    rejections.reset(Reports::default(), &History::default(), &metrics);
    assert_eq!((active_storms(now(31)), metrics.storms_active.get()), (0, 0));
}

#[test]
fn a_delayed_report_keeps_the_time_of_its_rejections() {
    let (rejections, metrics) = (Rejections::new(RejectionLimits::default()), Metrics::default());
    let late = Report { ago: Millis(8_000), ..report("orders/7", "w", 34, 41, 1) };
    rejections.report(now(10), late, &History::default(), &metrics);
    let last_ago_ms = |at: Now| list_all(&rejections, at).rejections[0].last_ago_ms;
    assert_eq!(last_ago_ms(now(10)), 8_000);
    rejections.report(now(11), report("orders/7", "w", 34, 41, 1), &History::default(), &metrics);
    let very_old = Report { ago: Millis(u64::MAX), ..report("orders/7", "w", 34, 41, 1) };
    rejections.report(now(12), very_old, &History::default(), &metrics);
    assert_eq!(
        last_ago_ms(now(12)),
        1_000,
        "a report of older rejections must not change the time of the last one"
    );
}

#[test]
fn other_rejections_are_counted_by_reason() {
    let (rejections, metrics) = (Rejections::new(RejectionLimits::default()), Metrics::default());
    let mut other = report("orders/7", "w", 34, 41, 3);
    // A report names only a limited number of stale holders. `unnamed` counts the rejections of further ones.
    other.rejections.unnamed = 5;
    other.rejections.add_other(Reason::Forged, 2);
    rejections.report(now(1), other, &History::default(), &metrics);
    let count = |reason| metrics.rejections.count(reason);
    assert_eq!(["high_water_mark", "unnamed", "forged", "floor"].map(count), [3, 5, 2, 0]);
}

/// Reports one accepted write at this second. The place is a resource, a lock and a slot.
fn accept(to: &(Rejections, Metrics), (resource, lock, slot): (&str, &str, u32), number: u64, second: u64) {
    let client = ClientName::new(&format!("writer-{}", second % 2)).ok();
    let writer =
        Writer { lock: LockName::new(lock).unwrap(), slot: Slot(slot), token: token(number), client };
    let mut rejections = palisade_core::rejections::Rejections::default();
    rejections.add_accepted(writer, Writes::one(now(second).wall));
    let report = Report { resource: ResourceName::new(resource).unwrap(), rejections, ago: Millis(0) };
    to.0.report(now(second), report, &History::default(), &to.1);
}

fn leader() -> (Rejections, Metrics) {
    (Rejections::new(RejectionLimits::default()), Metrics::default())
}

const ORDERS: (&str, &str, u32) = ("db", "orders", 0);

#[test]
fn a_write_is_late_only_after_a_newer_one_in_its_place() {
    for (place, number, second, expected) in [
        (ORDERS, 34, 16, 1),
        (ORDERS, 34, 15, 0),
        (ORDERS, 34, 2, 0),
        (ORDERS, 41, 31, 0),
        (("cache", "orders", 0), 34, 30, 0),
        (("db", "invoices", 0), 34, 30, 0),
        (("db", "orders", 1), 34, 30, 0),
    ] {
        let writes = [(ORDERS, 41, 10), (place, number, second)];
        for order in [[0, 1, 0], [1, 0, 1]] {
            let leader = leader();
            for (place, number, second) in order.map(|at| writes[at]) {
                accept(&leader, place, number, second);
            }
            assert_eq!(leader.1.late_writes.get(), expected, "{writes:?} in the order {order:?}");
        }
    }
}

#[test]
fn a_late_write_outlasts_a_busy_resource_and_its_leader() {
    let (old, new) = (leader(), leader());
    accept(&old, ORDERS, 41, 10);
    accept(&old, ORDERS, 34, 20);
    let found = old.0.late_writes();
    for number in 100..4_400 {
        accept(&old, ("db", &format!("busy/{number}"), 0), number, 30);
    }
    let sums = old.0.inner.lock().reports.clone();
    assert!(sums.accepted.forgotten > 0);
    new.0.reset(sums, &History::default(), &new.1);
    assert_eq!((found.len(), new.0.late_writes()), (1, found));
    assert_eq!((new.1.late_writes.get(), new.1.late_write_at.get()), (0, 2_020));
}

#[test]
fn late_writers_beyond_the_limit_count_once() {
    let leader = leader();
    accept(&leader, ORDERS, 1_000, 1);
    for number in 1..=300 {
        accept(&leader, ORDERS, number, 10 + number);
    }
    assert_eq!((leader.0.late_writes().len(), leader.1.late_writes.get()), (256, 300));
}
