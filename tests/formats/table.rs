//! Builds a lock table in which every field has a value.
//!
//! The format test compares its encoded bytes with a stored file. So the test fails if the format of any field changes.

use palisade_core::command::{
    Acquire, AcquirePart, Cancel, CloseSession, Command, ConfirmFloor, EndSession, EndWait, ExpireSessions,
    Expiry, HoldOptions, LeaderReady, Release, ReportProgress, SetCapacity, SetCheckpoint, SetDelayRule,
    SetLimits, SetMetadata, Tick, Wait,
};
use palisade_core::history::{HistorySizes, Successor};
use palisade_core::ids::{
    AcquisitionId, LockPrefix, LogIndex, Millis, NodeId, SessionId, Slot, TaskName, Term,
};
use palisade_core::limits::Limits;
use palisade_core::lock::{DelayRule, SlotState};
use palisade_core::mode::Mode;
use palisade_core::reply::Reply;
use palisade_core::runs::Outcome;
use palisade_core::table::LockTable;
use palisade_core::token::Token;

use super::samples::{
    acquire, admin, bootstrap, envelope, id, lock, open, options, part, payload, resource_name,
};

/// Returns a table in which every field has a value.
pub(super) fn table() -> LockTable {
    let (mut table, mut index) = basic_table();
    for command in more_entries(1 << 40, index) {
        index += 1;
        let applied = table.apply(LogIndex(index), &envelope(command));
        let refused = matches!(applied.reply, Reply::Refused(_));
        assert!(!refused, "entry {index} of the sample: {:?}", applied.reply);
    }
    let confirmed = table.locks().flat_map(|(_, lock)| lock.slots.values()).any(|slot| match slot {
        SlotState::Delayed(delay) => delay.confirmed.len() == 1,
        SlotState::Held(_) => false,
    });
    assert!(confirmed, "one of two resources has confirmed a floor");
    assert!(table.locks().any(|(_, lock)| lock.capacity_set && lock.slots.len() == 3));
    assert_eq!((table.delay_rules().len(), table.ticks().count), (1, 1));
    table
}

/// Returns the first part of the table: live, closed and expired sessions, locks in all states, and results of requests that
/// were granted, refused, cancelled and timed out. Also returns the index of the last entry.
///
/// Session IDs and tokens are the token base plus the index of a log entry. Comments show the indexes that are used later.
fn basic_table() -> (LockTable, u64) {
    let mut table = LockTable::new();
    let mut index = 0;
    let mut apply = |command| {
        index += 1;
        table.apply(LogIndex(index), &envelope(command));
    };
    apply(Command::Bootstrap(bootstrap()));
    // The index of this entry, 2, is the lease epoch. The commands below that come from the leader's timers must name it.
    apply(Command::LeaderReady(LeaderReady { term: Term(5), node: NodeId(1), nonce: 11 }));
    for (number, client) in (1..).zip(["holder", "waiter", "closed", "expired"]) {
        apply(Command::OpenSession(open(number, client)));
    }
    // This is the token base that `bootstrap` sets.
    let base = 1 << 40;
    let [holder, waiter, closed, expired] = [base + 3, base + 4, base + 5, base + 6];
    let token = |index: u64| Token::new(base + index).expect("a token");
    apply(Command::Acquire(acquire(holder, Some(1), "held", Wait::Unlimited))); // 7
    apply(Command::Acquire(acquire(holder, Some(2), "released", Wait::Unlimited))); // 8
    apply(Command::Release(Release { acquisition: id(holder, 2), part: None, token: token(8) }));
    apply(Command::Acquire(acquire(waiter, Some(1), "held", Wait::Timeout(Millis(60_000)))));
    // This belongs to another task, because a task that waited for itself would be refused.
    let task = Some(TaskName::new("task 2").expect("a label"));
    let second = acquire(waiter, Some(2), "held", Wait::Timeout(Millis(1)));
    apply(Command::Acquire(Acquire { task, ..second }));
    apply(Command::EndWait(EndWait { epoch: LogIndex(2), acquisition: id(waiter, 2) }));
    apply(Command::Acquire(acquire(waiter, Some(3), "held", Wait::Try)));
    // This cancels a request that hasn't arrived. The table remembers it, so that the late request acquires nothing.
    apply(Command::Cancel(Cancel { acquisition: id(waiter, 9) }));
    apply(Command::Acquire(acquire(closed, Some(1), "closed", Wait::Unlimited)));
    apply(Command::CloseSession(CloseSession { session: SessionId(closed), if_unused: false }));
    apply(Command::Acquire(acquire(expired, Some(1), "delayed", Wait::Unlimited))); // 17
    // The session's last command is entry 17. If it had a later one, it wouldn't expire.
    let sessions =
        vec![Expiry { silence: Some(Millis(10_150)), ..Expiry::new(SessionId(expired), LogIndex(17)) }];
    apply(Command::ExpireSessions(ExpireSessions { epoch: LogIndex(2), sessions }));
    apply(Command::Acquire(acquire(waiter, Some(4), "delayed", Wait::Unlimited)));
    super::access::commands().take(3).for_each(|(_, envelope)| apply(envelope.command));
    let counts = table.counts();
    assert_eq!(
        (counts.held, counts.waiting, counts.delayed),
        (1, 2, 1),
        "the sample must have a hold, two waiters and a lock-delay"
    );
    assert!(
        table.ended_session(SessionId(closed)).is_some() && table.ended_session(SessionId(expired)).is_some()
    );
    assert_eq!((table.session_count(), table.accounts().len()), (2, 1));
    (table, index)
}

/// Returns further commands for the table, whose last entry was `index`. They add the following:
///
/// - a shared lock of which one holder has expired, so that its tenure must end with a lock-delay
/// - a semaphore with reduced capacity, and a wait for several locks
/// - deadlines, metadata, progress reports, a checkpoint, and a partly confirmed floor
/// - rules, limits, and a `Tick`, which the leader writes once a minute
///
/// The numbers in the comments count these commands from 1. `session(n)` is the session that command n opens,
/// and `token(n)` is the token that belongs to its log entry.
fn more_entries(base: u64, index: u64) -> Vec<Command> {
    let at = |entry: u64| index + entry;
    let session = |entry| base + at(entry);
    let token = |entry| Token::new(base + at(entry)).expect("a token");
    let with_first_part = |mut request: Acquire, change: &dyn Fn(&mut AcquirePart)| {
        change(&mut request.parts[0]);
        request
    };
    let shared = |session| {
        with_first_part(acquire(session, Some(1), "shared", Wait::Unlimited), &|part| {
            part.mode = Mode::Shared
        })
    };
    let slots = |number| {
        let request = acquire(session(1), Some(number), "slots", Wait::Unlimited);
        let slots = |part: &mut AcquirePart| (part.capacity, part.slots) = (4, 2);
        Command::Acquire(with_first_part(request, &slots))
    };
    let confirmed = with_first_part(acquire(session(3), Some(8), "confirmed", Wait::Unlimited), &|part| {
        part.fenced_by = vec![resource_name("a"), resource_name("b")];
    });
    let several = Acquire {
        parts: vec![part("shared"), part("confirmed")],
        ..acquire(session(1), Some(7), "unused", Wait::Timeout(Millis(9_000)))
    };
    let of_first_session = |number| AcquisitionId { session: SessionId(session(1)), ..id(0, number) };
    let rule = DelayRule { least: Millis(2), most: Millis(50_000), fenced_by: vec![resource_name("ruled")] };
    let limits = SetLimits {
        limits: Limits {
            sessions_max: 55,
            checkpoint_bytes_max: 4_097,
            delay_rules_max: 56,
            deadlock_search_max: 57,
            ..bootstrap().limits
        },
        history: HistorySizes { expired_max: 58, others_max: 59 },
    };
    vec![
        Command::OpenSession(open(21, "first")), // 1
        Command::OpenSession(open(22, "second")),
        Command::OpenSession(open(23, "before")), // 3
        Command::Acquire(Acquire {
            task: Some(TaskName::new("task 2").expect("a label")),
            options: options(),
            ..shared(session(1))
        }), // 4
        Command::Acquire(shared(session(2))),
        Command::OpenSession(open(25, "third")), // 6
        Command::ExpireSessions(ExpireSessions {
            epoch: LogIndex(2),
            sessions: vec![Expiry::new(SessionId(session(2)), LogIndex(at(5)))],
        }),
        slots(5), // 8
        slots(6),
        Command::Release(Release {
            acquisition: of_first_session(5),
            part: Some((lock("slots"), Some(Slot(0)))),
            token: token(8),
        }),
        Command::SetCapacity(SetCapacity { lock: lock("slots"), capacity: 3 }),
        Command::SetMetadata(SetMetadata {
            acquisition: of_first_session(1),
            token: token(4),
            revision: 4,
            metadata: payload("http://two:80/"),
        }),
        Command::SetCheckpoint(SetCheckpoint {
            acquisition: of_first_session(5),
            lock: lock("slots"),
            slot: Slot(1),
            token: token(8),
            revision: 3,
            checkpoint: payload("half done"),
        }),
        Command::ReportProgress(ReportProgress {
            acquisition: of_first_session(1),
            token: token(4),
            number: 2,
        }),
        Command::Acquire(confirmed), // 15
        Command::Acquire(several),
        Command::ExpireSessions(ExpireSessions {
            epoch: LogIndex(2),
            sessions: vec![Expiry::new(SessionId(session(3)), LogIndex(at(15)))],
        }), // 17
        // The lock-delay began with command 17, and a lower floor would be refused.
        Command::ConfirmFloor(ConfirmFloor {
            resource: resource_name("a"),
            lock: lock("confirmed"),
            slot: Slot(0),
            floor: token(17),
            by: admin(),
        }),
        Command::SetDelayRule(SetDelayRule {
            prefix: LockPrefix::new("orders/").expect("a prefix"),
            rule: Some(rule),
        }),
        Command::SetLimits(limits),
        Command::Tick(Tick { epoch: LogIndex(2), previous: None }),
        super::reports::command(),
    ]
}

/// Returns a table that has a run with each outcome. From version 5 on, its job also has an older key.
pub(super) fn with_runs(version: u8) -> LockTable {
    let mut table = table();
    let base = table.header().token_base;
    let mut apply = |command| {
        let index = LogIndex(table.header().applied.0 + 1);
        table.apply(index, &envelope(command));
        index
    };
    apply(super::raise_to(version));
    for (number, label) in (100..).zip(["a\texit code 3", "a", "a", "b"]) {
        let session = SessionId(base.at(apply(Command::OpenSession(open(number, "job")))));
        let options = HoldOptions { metadata: payload(&format!("\npalisade-once: {label}")), ..options() };
        let request = Acquire { options, ..acquire(session.0, Some(1), "job", Wait::Try) };
        let token = base.token(apply(Command::Acquire(request)));
        if number == 101 || (number == 100 && version >= 5) {
            let record = if number == 101 { r#"["a"]"# } else { r#"["older"]"# };
            let (acquisition, checkpoint) = (id(session.0, 1), payload(record));
            apply(Command::SetCheckpoint(SetCheckpoint {
                acquisition,
                lock: lock("job"),
                slot: Slot(0),
                token,
                revision: 1,
                checkpoint,
            }));
        }
        apply(match number {
            103 => {
                let lock_delay = (version >= 6).then_some(Millis(0));
                Command::EndSession(EndSession { session, lock_delay, by: admin() })
            }
            _ => Command::CloseSession(CloseSession { session, if_unused: false }),
        });
    }
    let outcomes: Vec<_> = table.runs().of_lock(&lock("job")).map(|run| run.outcome).collect();
    assert_eq!(outcomes, [Outcome::Lost, Outcome::Skipped, Outcome::Done, Outcome::Failed]);
    table
}

/// Log entries have this text, so its format must stay too.
const JOB_WITH_OPTIONS: &str = r#"
palisade-job: {"keeps_keys":true,"schedule":{"expression":"@daily","zone":"UTC","tick":71,"due":72,"grace":73}}
palisade-once: a"#;

/// Returns a table of version 6 with older holds, gaps, an incident with and without its next holder, and a job with options.
pub(super) fn with_older_holds() -> LockTable {
    let mut table = with_runs(6);
    let (base, limits) = (table.header().token_base, table.header().limits.clone());
    let mut apply = |command| {
        let index = LogIndex(table.header().applied.0 + 1);
        table.apply(index, &envelope(command));
        index
    };
    apply(Command::SetLimits(SetLimits { limits, history: HistorySizes { expired_max: 2, others_max: 2 } }));
    let session = SessionId(base.at(apply(Command::OpenSession(open(199, "job")))));
    let options = HoldOptions { metadata: payload(JOB_WITH_OPTIONS), ..options() };
    apply(Command::Acquire(Acquire { options, ..acquire(session.0, Some(1), "job", Wait::Try) }));
    apply(Command::CloseSession(CloseSession { session, if_unused: false }));
    for number in 200..203 {
        let session = SessionId(base.at(apply(Command::OpenSession(open(number, "crashes")))));
        apply(Command::Acquire(acquire(session.0, Some(1), "crashing", Wait::Try)));
        apply(Command::EndSession(EndSession { session, lock_delay: Some(Millis(0)), by: admin() }));
    }
    let details = table.job_details(&lock("job"));
    assert!(details.options.schedule.is_some() && details.options.keeps_keys && details.skipped == 1);
    let lost: Vec<_> = table.history().expired().filter(|hold| hold.lock == lock("crashing")).collect();
    let successors = table.history().successors_of(&lost);
    assert!(matches!(successors[..], [Successor::Ended(_), Successor::Ended(_), Successor::NotEnded]));
    table
}

/// Returns a table of version 7 whose job has a gap, an early key and a time of day.
pub(super) fn with_timeline() -> LockTable {
    let mut table = with_older_holds();
    let base = table.header().token_base;
    let mut apply = |command| {
        let index = LogIndex(table.header().applied.0 + 1);
        table.apply(index, &envelope(command));
        index
    };
    apply(super::raise_to(7));
    for (number, tick, record) in
        [(210, 80, r#"["a","193100","193000"]"#), (211, 1_u64 << 52, r#"["a","193000","b"]"#)]
    {
        let times = format!(r#""tick":{tick},"due":{}"#, tick + 1);
        let metadata = payload(&JOB_WITH_OPTIONS.replace(r#""tick":71,"due":72"#, &times));
        let session = SessionId(base.at(apply(Command::OpenSession(open(number, "job")))));
        let options = HoldOptions { metadata, ..options() };
        let request = Acquire { options, ..acquire(session.0, Some(1), "job", Wait::Try) };
        let token = base.token(apply(Command::Acquire(request)));
        let (acquisition, checkpoint) = (id(session.0, 1), payload(record));
        apply(Command::SetCheckpoint(SetCheckpoint {
            acquisition,
            lock: lock("job"),
            slot: Slot(0),
            token,
            revision: 1,
            checkpoint,
        }));
        apply(Command::CloseSession(CloseSession { session, if_unused: false }));
    }
    let timeline = table.job_timeline(&lock("job"));
    assert!(timeline.has_times_of_day && timeline.gaps.len() == 1 && timeline.early_keys == ["b"]);
    table
}
