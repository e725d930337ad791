//! Has a sample of every command of the log, for the format tests in `mod.rs`.
//!
//! The values mean nothing. They are chosen to differ from the defaults and from each other, so that the encoded bytes change
//! if a field is lost or two fields are swapped.

use palisade_core::command::{
    Acquire, AcquirePart, Bootstrap, BreakLock, Cancel, CloseSession, ClusterVersion, Command, ConfirmFloor,
    EndLockDelay, EndOverdue, EndSession, EndWait, Envelope, ExpireSessions, ExpireUnnotified, Expiry,
    HoldOptions, LeaderReady, LockDelay, Member, MissedDeadline, OpenSession, RecordKeepalives, Release,
    ReportProgress, Restore, RetireKey, SetCapacity, SetCheckpoint, SetDelayRule, SetLimits, SetMetadata,
    SetVersion, StartEpoch, Tick, Wait,
};
use palisade_core::history::HistorySizes;
use palisade_core::ids::{
    AcquisitionId, ClientName, ClusterId, ClusterName, Incarnation, KeyHash, LockName, LockPrefix, LogIndex,
    Millis, NodeId, NodeName, Principal, RequestNumber, ResourceName, SessionId, Slot, TaskName, Term,
    WallTime,
};
use palisade_core::limits::Limits;
use palisade_core::lock::DelayRule;
use palisade_core::mode::Mode;
use palisade_core::payload::Payload;
use palisade_core::token::{Token, TokenBase};

/// Number of kinds of commands.
pub(super) const KINDS: usize = 32;

/// Numbers the kinds of commands. If you add a command, this `match` doesn't compile until you give it a number. Raise `KINDS`
/// as well. Then `every_kind_of_command_has_a_sample` fails until you add a sample.
pub(super) fn kind(envelope: &Envelope) -> usize {
    match envelope.command {
        Command::Bootstrap(_) => 0,
        Command::LeaderReady(_) => 1,
        Command::ChangeAccess(_) => 2,
        Command::SetVersion(_) => 3,
        Command::OpenSession(_) => 4,
        Command::CloseSession(_) => 5,
        Command::ExpireSessions(_) => 6,
        Command::RecordKeepalives(_) => 7,
        Command::Tick(_) => 8,
        Command::Acquire(_) => 9,
        Command::Release(_) => 10,
        Command::Cancel(_) => 11,
        Command::SetMetadata(_) => 12,
        Command::SetCheckpoint(_) => 13,
        Command::ReportProgress(_) => 14,
        Command::EndWait(_) => 15,
        Command::EndOverdue(_) => 16,
        Command::EndLockDelay(_) => 17,
        Command::ConfirmFloor(_) => 18,
        Command::BreakLock(_) => 19,
        Command::EndSession(_) => 20,
        Command::SetCapacity(_) => 21,
        Command::SetDelayRule(_) => 22,
        Command::SetLimits(_) => 23,
        Command::RetireKey(_) => 24,
        Command::ExpireUnnotified(_) => 25,
        Command::Restore(_) => 26,
        Command::RecordReports(_) => 27,
        Command::ReopenSession(_) => 28,
        Command::StartEpoch(_) => 29,
        Command::BootstrapClosed(_) => 30,
        Command::FinishRestore => 31,
    }
}

pub(crate) fn id(session: u64, number: u64) -> AcquisitionId {
    AcquisitionId { session: SessionId(session), number: RequestNumber(number) }
}

pub(crate) fn lock(name: &str) -> LockName {
    LockName::new(name).expect("a lock name")
}

pub(crate) fn envelope(command: Command) -> Envelope {
    Envelope {
        wall: WallTime(1_790_000_000_123_456),
        node: NodeId(0x0102_0304_0506_0708),
        command,
        caller: None,
    }
}

/// Returns the bootstrap of the sample cluster.
pub(crate) fn bootstrap() -> Bootstrap {
    let member = |node, name: &str| Member { node: NodeId(node), name: NodeName::new(name).expect("a name") };
    Bootstrap {
        cluster: ClusterId(*b"cluster-id-bytes"),
        name: ClusterName::new("orders").expect("a name"),
        incarnation: Incarnation(*b"incarnation-16-b"),
        limits: Limits {
            sessions_max: 101,
            locks_max: 102,
            acquisitions_per_session_max: 103,
            waiters_per_lock_max: 104,
            outcomes_per_session_max: 105,
            ended_sessions_max: 106,
            slot_memories_max: 107,
            checkpoint_bytes_max: 108,
            principals_max: 109,
            delay_rules_max: 110,
            deadlock_search_max: 111,
            lock_delay_default: Millis(112),
        },
        token_base: TokenBase::new(1 << 40).expect("a base"),
        version: ClusterVersion(1),
        members: vec![member(1, "one"), member(2, "zwei")],
    }
}

pub(crate) fn acquire(session: u64, number: Option<u64>, name: &str, wait: Wait) -> Acquire {
    let part = AcquirePart {
        lock: lock(name),
        mode: Mode::Exclusive,
        capacity: 1,
        slots: 1,
        delay: LockDelay::Explicit(Millis(7_000)),
        fenced_by: vec![ResourceName::new("store").expect("a name")],
    };
    Acquire {
        session: SessionId(session),
        number: number.map(RequestNumber),
        first_incomplete: RequestNumber(0),
        parts: vec![part],
        wait,
        task: Some(TaskName::new("task 1").expect("a label")),
        options: HoldOptions::default(),
    }
}

pub(crate) fn open(secret: u8, client: &str) -> OpenSession {
    OpenSession {
        key: KeyHash([secret; 32]),
        principal: Principal::anonymous(),
        client: ClientName::new(client).expect("a name"),
        ttl: Millis(10_000),
    }
}

pub(crate) fn payload(text: &str) -> Payload {
    Payload::new(text.as_bytes()).expect("the text fits into a payload")
}

pub(super) fn resource_name(name: &str) -> ResourceName {
    ResourceName::new(name).expect("a name")
}

pub(super) fn admin() -> Principal {
    Principal::new("admin").expect("a name")
}

pub(super) fn options() -> HoldOptions {
    let (hold_max, progress_timeout) = (Some(Millis(600_000)), Some(Millis(5_000)));
    HoldOptions { hold_max, progress_timeout, metadata: payload("http://one:80/\0") }
}

/// Returns a sample of each kind of command, and several samples of some kinds.
pub(super) fn commands() -> Vec<(String, Envelope)> {
    let several = Acquire {
        parts: vec![
            AcquirePart { mode: Mode::Shared, delay: LockDelay::Default(Millis(15_000)), ..part("a") },
            AcquirePart { capacity: 9, slots: 3, ..part("b") },
        ],
        first_incomplete: RequestNumber(41),
        ..acquire(77, None, "unused", Wait::Timeout(Millis(1_500)))
    };
    let expiry = Expiry { session: SessionId(77), last_command: LogIndex(80), silence: Some(Millis(10_150)) };
    let expire = ExpireSessions {
        epoch: LogIndex(70),
        sessions: vec![expiry, Expiry::new(SessionId(78), LogIndex(u64::MAX))],
    };
    let token = Token::new((1 << 53) - 1).expect("a token");
    let release = |part| Release { acquisition: id(77, 42), part, token };
    let samples = [
        ("bootstrap", Command::Bootstrap(bootstrap())),
        (
            "leader_ready",
            Command::LeaderReady(LeaderReady { term: Term(5), node: NodeId(1), nonce: u64::MAX }),
        ),
        ("open_session", Command::OpenSession(open(7, "worker é"))),
        ("close_session", Command::CloseSession(CloseSession { session: SessionId(77), if_unused: false })),
        (
            "retire_key",
            Command::RetireKey(RetireKey { key: KeyHash([5; 32]), principal: Principal::anonymous() }),
        ),
        (
            "reopen_session",
            Command::ReopenSession(OpenSession {
                key: KeyHash([6; 32]),
                principal: Principal::anonymous(),
                client: ClientName::unnamed(),
                ttl: Millis(10_000),
            }),
        ),
        ("start_epoch", Command::StartEpoch(StartEpoch { time: WallTime(1_900_000_000_000_000) })),
        (
            "bootstrap_closed",
            Command::BootstrapClosed(Bootstrap { version: ClusterVersion(8), ..bootstrap() }),
        ),
        ("finish_restore", Command::FinishRestore),
        ("record_reports", super::reports::command()),
        ("expire_sessions", Command::ExpireSessions(expire)),
        (
            "expire_unnotified",
            Command::ExpireUnnotified(ExpireUnnotified {
                epoch: LogIndex(70),
                expiry,
                unnotified: vec![RequestNumber(1), RequestNumber(u64::MAX)],
            }),
        ),
        ("acquire", Command::Acquire(acquire(77, Some(42), "orders/7", Wait::Unlimited))),
        (
            "acquire_try",
            Command::Acquire(Acquire { options: options(), ..acquire(77, Some(43), "orders/7", Wait::Try) }),
        ),
        ("acquire_several", Command::Acquire(several)),
        ("release", Command::Release(release(None))),
        ("release_part", Command::Release(release(Some((lock("orders/7"), Some(Slot(3))))))),
        ("cancel", Command::Cancel(Cancel { acquisition: id(77, 42) })),
        (
            "end_lock_delay",
            Command::EndLockDelay(EndLockDelay {
                epoch: LogIndex(70),
                lock: lock("orders/7"),
                slot: Slot(3),
                began: LogIndex(90),
            }),
        ),
        ("end_wait", Command::EndWait(EndWait { epoch: LogIndex(70), acquisition: id(77, 42) })),
    ];
    let all = samples.into_iter().chain(more_commands());
    all.map(|(name, command)| (name.to_owned(), envelope(command))).chain(super::access::commands()).collect()
}

pub(super) fn part(name: &str) -> AcquirePart {
    acquire(0, None, name, Wait::Try).parts.remove(0)
}

fn more_commands() -> Vec<(&'static str, Command)> {
    let token = Token::new((1 << 53) - 1).expect("a token");
    let (acquisition, lock, slot) = (id(77, 42), lock("orders/7"), Slot(3));
    let (epoch, grant) = (LogIndex(70), LogIndex(90));
    let overdue = |missed| Command::EndOverdue(EndOverdue { epoch, acquisition, grant, missed });
    let prefix = LockPrefix::new("orders/").expect("a prefix");
    let rule = DelayRule {
        least: Millis(1),
        most: Millis(60_000),
        fenced_by: vec![resource_name("a"), resource_name("b")],
    };
    let limits =
        SetLimits { limits: bootstrap().limits, history: HistorySizes { expired_max: 115, others_max: 116 } };
    vec![
        (
            "set_metadata",
            Command::SetMetadata(SetMetadata { acquisition, token, revision: 5, metadata: payload("é") }),
        ),
        (
            "set_checkpoint",
            Command::SetCheckpoint(SetCheckpoint {
                acquisition,
                lock: lock.clone(),
                slot,
                token,
                revision: 6,
                checkpoint: payload("half done"),
            }),
        ),
        ("report_progress", Command::ReportProgress(ReportProgress { acquisition, token, number: 7 })),
        ("end_overdue", overdue(MissedDeadline::HoldMax)),
        ("end_overdue_progress", overdue(MissedDeadline::Progress { report: Some(LogIndex(95)) })),
        (
            // The name of a sample is the name of its file, which still has the former name of this command.
            "keep_sessions",
            Command::RecordKeepalives(RecordKeepalives {
                sessions: vec![SessionId(77), SessionId(u64::MAX)],
            }),
        ),
        ("tick", Command::Tick(Tick { epoch, previous: Some(LogIndex(71)) })),
        (
            "break_lock",
            Command::BreakLock(BreakLock {
                lock: lock.clone(),
                slot,
                token,
                lock_delay: Some(Millis(8_000)),
                by: admin(),
            }),
        ),
        (
            "end_session",
            Command::EndSession(EndSession { session: SessionId(77), lock_delay: None, by: admin() }),
        ),
        ("set_capacity", Command::SetCapacity(SetCapacity { lock: lock.clone(), capacity: 9 })),
        ("set_delay_rule", Command::SetDelayRule(SetDelayRule { prefix: prefix.clone(), rule: Some(rule) })),
        ("set_delay_rule_none", Command::SetDelayRule(SetDelayRule { prefix, rule: None })),
        (
            "restore",
            Command::Restore(Restore { items: super::table::table().backup_items(None, 100), by: admin() }),
        ),
        ("set_limits", Command::SetLimits(limits)),
        (
            "confirm_floor",
            Command::ConfirmFloor(ConfirmFloor {
                resource: resource_name("store"),
                lock,
                slot,
                floor: token,
                by: admin(),
            }),
        ),
        ("set_version", Command::SetVersion(SetVersion { version: ClusterVersion(1) })),
    ]
}
