//! Tests the counters of `FenceStats`, the limits of their memory use, and the Prometheus output.

use palisade_core::ids::Slot;
use palisade_core::limits::REPORTED_HOLDERS_MAX;
use palisade_core::rejections::RejectedBy;

use super::*;

fn lock(name: &str) -> LockName {
    LockName::new(name).unwrap()
}

fn client(name: &str) -> ClientName {
    ClientName::new(name).unwrap()
}

fn stale(client: &str, presented: u64, lowest_accepted: u64) -> Decision {
    let token = |number| Token::new(number).unwrap();
    let holder = StaleHolder {
        lock: lock("a"),
        slot: Slot(0),
        presented: token(presented),
        client: ClientName::new(client).ok(),
        acquisition: None,
    };
    Decision::Stale(
        holder,
        Refused { count: 1, lowest_accepted: token(lowest_accepted), above: RejectedBy::HighWaterMark },
    )
}

fn written(token: u64) -> Decision {
    let (lock, token) = (LockName::new("a").unwrap(), Token::new(token).unwrap());
    Decision::Written(Writer { lock, slot: Slot(0), token, client: None }, now())
}

#[test]
fn accepted_writes_are_added_up_for_at_most_256_holders() {
    let stats = FenceStats::default();
    // 999 different holders write once, and then the first one writes again.
    for token in (1..1_000).chain([1]) {
        stats.count(None, None, written(token));
    }
    let counts: Vec<_> = stats.take_rejections().accepted.values().map(|writes| writes.count).collect();
    assert_eq!((counts.len(), counts[0], counts[1]), (256, 2, 1));
    assert!(stats.take_rejections().accepted.is_empty());
}

#[test]
fn clients_are_counted_separately_for_each_lock() {
    let stats = FenceStats::default();
    let (a, b) = (lock("a"), lock("b"));
    let vm = client("vm/1");
    for decision in
        [Decision::Claimed, written(41), written(41), stale("vm/1", 34, 74), stale("vm/1", 36, 41)]
    {
        stats.count(Some(&a), Some(&vm), decision);
    }
    stats.count(Some(&b), Some(&vm), Decision::Other(Reason::WrongMode));
    stats.count(None, None, Decision::Other(Reason::Forged));
    let list = stats.list();
    let names: Vec<_> = list.iter().map(|entry| (entry.lock.clone(), entry.client.clone())).collect();
    assert_eq!(names, [(None, None), (Some(a), Some(vm.clone())), (Some(b), Some(vm))]);
    assert_eq!(list[1].counts, Counts { claimed: 1, written: 2, stale: 2, other: 0 });
    let gap = list[1].gap.unwrap();
    assert_eq!((gap.presented.get(), gap.lowest_accepted.get(), gap.largest), (36, 41, 40));
    assert_eq!((list[2].counts, list[2].gap), (Counts { other: 1, ..Counts::default() }, None));
    assert_eq!(stats.counts(), Counts { claimed: 1, written: 2, stale: 2, other: 2 });
}

#[test]
fn invented_client_names_need_limited_memory() {
    let stats = FenceStats::default();
    let (a, b) = (lock("a"), lock("b"));
    for number in 0..3 * CLIENTS_MAX {
        let name = format!("client {number}");
        stats.count(Some(&a), Some(&client(&name)), stale(&name, 34, 41));
    }
    stats.count(Some(&b), Some(&client("late")), written(41));
    let list = stats.list();
    assert_eq!(
        list.len(),
        CLIENTS_MAX + 2,
        "each of the two locks must have one more entry, for all further clients"
    );
    let others = |lock: &LockName| {
        list.iter().find(|entry| entry.lock.as_ref() == Some(lock) && entry.client.is_none())
    };
    assert_eq!(others(&a).unwrap().counts.stale, 2 * CLIENTS_MAX as u64);
    assert_eq!(others(&b).unwrap().counts.written, 1);
    assert_eq!(list.iter().map(|entry| entry.counts.stale).sum::<u64>(), 3 * CLIENTS_MAX as u64);
    let unreported = stats.take_rejections();
    assert_eq!(unreported.stale.len(), REPORTED_HOLDERS_MAX);
    assert_eq!(unreported.unnamed, (3 * CLIENTS_MAX - REPORTED_HOLDERS_MAX) as u64);
}

#[test]
fn rejections_are_returned_once_and_stay_counted() {
    let stats = FenceStats::default();
    stats.count(Some(&lock("a")), Some(&client("vm/1")), stale("vm/1", 34, 41));
    stats.count(Some(&lock("a")), Some(&client("vm/1")), stale("vm/1", 34, 41));
    stats.count(None, None, Decision::Other(Reason::NoSequencer));
    let taken = stats.take_rejections();
    assert_eq!(taken.stale.values().map(|rejection| rejection.count).collect::<Vec<_>>(), [2]);
    assert_eq!(taken.others, BTreeMap::from([(Reason::NoSequencer, 1)]));
    assert!(stats.take_rejections().is_empty());
    assert_eq!((stats.counts().stale, stats.counts().other), (2, 1));
}

#[test]
fn labels_are_escaped_and_contain_no_lock_or_client() {
    let stats = FenceStats::for_resource(ResourceName::new("orders\"db\\").unwrap());
    stats.count(Some(&lock("orders/7")), Some(&client("vm/1")), stale("vm/1", 34, 41));
    stats.count(Some(&lock("orders/7")), Some(&client("vm/1")), stale("vm/1", 34, 40_000_000));
    // The stale token is 7 and 39,999,966 below the lowest accepted one. The `gap_entries` histogram counts these distances.
    let text = stats.metrics();
    for line in [
        r#"palisade_fence_decisions_total{resource="orders\"db\\",decision="stale"} 2"#,
        r#"palisade_fence_decisions_total{resource="orders\"db\\",decision="forged"} 0"#,
        r#"palisade_fence_gap_entries_bucket{resource="orders\"db\\",le="10"} 1"#,
        r#"palisade_fence_gap_entries_bucket{resource="orders\"db\\",le="1000000"} 1"#,
        r#"palisade_fence_gap_entries_bucket{resource="orders\"db\\",le="+Inf"} 2"#,
        r#"palisade_fence_gap_entries_sum{resource="orders\"db\\"} 39999973"#,
    ] {
        assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
    }
    assert!(!text.contains("orders/7") && !text.contains("vm/1"), "{text}");
}
