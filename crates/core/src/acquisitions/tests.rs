//! Tests that `Acquisitions` stores a plain hold (one lock, without options) in a compact form, and all others in full.

use super::*;
use crate::ids::{ResourceName, TaskName};

/// Returns an acquisition that can be stored in the compact form.
fn plain_hold() -> Acquisition {
    let token = Token::new(7).unwrap();
    let lock = LockName::new("l").unwrap();
    let part = AcquirePart {
        lock: lock.clone(),
        mode: Mode::Exclusive,
        capacity: 1,
        slots: 1,
        delay: LockDelay::Explicit(Millis(5)),
        fenced_by: Vec::new(),
    };
    let (slot, mode, delay) = (Slot(0), Mode::Exclusive, Millis(5));
    let held = HeldPart { lock, slot, mode, token, delay, checkpoint_revision: 0 };
    Acquisition {
        content: RequestHash(1),
        parts: vec![part],
        wait: Wait::Timeout(Millis(9)),
        task: None,
        options: HoldOptions::default(),
        metadata_revision: 0,
        arrived: LogIndex(6),
        arrived_at: WallTime(60),
        state: AcquisitionState::Holding {
            grant: LogIndex(7),
            held: vec![held],
            reports: ProgressReports::default(),
        },
    }
}

fn held_part(acquisition: &mut Acquisition) -> &mut HeldPart {
    match &mut acquisition.state {
        AcquisitionState::Holding { held, .. } => &mut held[0],
        other => panic!("{other:?}"),
    }
}

#[test]
fn plain_hold_is_restored_from_its_compact_form() {
    for wait in [Wait::Try, Wait::Timeout(Millis(9)), Wait::Unlimited] {
        for delay in [LockDelay::Explicit(Millis(5)), LockDelay::Default(Millis(5))] {
            let mut acquisition = Acquisition { wait, ..plain_hold() };
            acquisition.parts[0].delay = delay;
            let mut all = Acquisitions::default();
            all.insert(RequestNumber(1), acquisition.clone());
            assert!(all.get_full(RequestNumber(1)).is_none(), "a plain hold is stored in the compact form");
            assert_eq!(all.get(RequestNumber(1)).as_deref(), Some(&acquisition));
            assert_eq!(
                all.compact_part(RequestNumber(1)).as_ref(),
                Some(&*held_part(&mut acquisition.clone()))
            );
            assert_eq!(all.get_mut(RequestNumber(1)), Some(&mut acquisition.clone()));
            assert_eq!(
                all.get_full(RequestNumber(1)),
                Some(&acquisition),
                "an acquisition that may be changed is stored in full"
            );
            assert_eq!(
                (all.compact_part(RequestNumber(1)), all.remove_compact(RequestNumber(1))),
                (None, None)
            );
            assert_eq!(all.remove(RequestNumber(1)), Some(acquisition));
        }
    }
}

#[test]
fn acquisition_with_options_is_stored_in_full() {
    // Each of these changes alone turns a plain hold into an acquisition that the compact form can't express.
    let changes: [fn(&mut Acquisition); 14] = [
        |a| a.task = TaskName::new("task").ok(),
        |a| a.options.hold_max = Some(Millis(1)),
        |a| a.metadata_revision = 1,
        |a| a.state = AcquisitionState::Waiting,
        |a| a.parts[0].slots = 2,
        |a| a.parts[0].capacity = 2,
        |a| held_part(a).slot = Slot(1),
        // A request can't arrive after its grant, so the compact form can't express this.
        |a| a.arrived = LogIndex(8),
        |a| a.parts[0].fenced_by = vec![ResourceName::new("db").unwrap()],
        |a| a.parts.push(a.parts[0].clone()),
        |a| a.parts[0].delay = LockDelay::Explicit(Millis(u64::MAX)),
        |a| held_part(a).delay = Millis(6),
        |a| held_part(a).checkpoint_revision = 1,
        |a| {
            if let AcquisitionState::Holding { reports, .. } = &mut a.state {
                reports.number = 1;
            }
        },
    ];
    for change in changes {
        let mut acquisition = plain_hold();
        change(&mut acquisition);
        let mut all: Acquisitions = [(RequestNumber(1), acquisition.clone())].into_iter().collect();
        assert_eq!(all.get_full(RequestNumber(1)), Some(&acquisition));
        all.insert(RequestNumber(1), acquisition.clone());
        assert_eq!(all.get_full(RequestNumber(1)), Some(&acquisition));
    }
}

#[test]
fn acquisitions_are_sorted_by_request_number() {
    let mut all: Acquisitions = (1..=6).map(|number| (RequestNumber(number), plain_hold())).collect();
    for number in [2, 5] {
        all.get_mut(RequestNumber(number)).unwrap().metadata_revision = 1;
    }
    // True for each acquisition that is stored in full.
    let is_full: Vec<bool> = all.iter_full().map(|(_, full)| full.is_some()).collect();
    assert_eq!(is_full, [false, true, false, false, true, false]);
    assert!(all.iter().map(|(number, _)| number.0).eq(1..=6));
    assert_eq!((all.len(), all.count_from(RequestNumber(3))), (6, 4));
    assert_eq!(all, all.clone().into_iter().collect());
    // An insertion can change how an acquisition is stored: number 2 is a plain hold again, and number 1 no longer is.
    all.insert(RequestNumber(2), plain_hold());
    all.insert(RequestNumber(1), Acquisition { metadata_revision: 1, ..plain_hold() });
    let is_full: Vec<bool> = all.iter_full().map(|(_, full)| full.is_some()).collect();
    assert_eq!(is_full, [true, false, false, false, true, false]);
}

#[test]
fn plain_hold_takes_at_most_64_bytes() {
    assert!(size_of::<CompactHold>() <= 64, "{}", size_of::<CompactHold>());
}

#[test]
fn only_waiters_granted_after_an_entry_are_listed() {
    // All four are granted in entry 7. Requests 1 and 2 have waited, and requests 2 and 4 are stored in full.
    let all: Acquisitions = [(1, 6, 0), (2, 6, 1), (3, 7, 0), (4, 7, 1)]
        .into_iter()
        .map(|(number, arrived, metadata_revision)| {
            let hold = Acquisition { arrived: LogIndex(arrived), metadata_revision, ..plain_hold() };
            (RequestNumber(number), hold)
        })
        .collect();
    let listed = |after| all.granted_later(LogIndex(after)).map(|number| number.0).collect::<Vec<_>>();
    assert_eq!([6, 7, 8].map(listed), [vec![1, 2], vec![], vec![]]);
}
