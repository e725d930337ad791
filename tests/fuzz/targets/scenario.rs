//! A short log with all kinds of commands, from which the targets take their seeds and their lock tables.
//!
//! The token base is 0, so session IDs and tokens are the indexes of their entries. Mutations easily hit such small numbers.

use std::sync::LazyLock;

use palisade_core::access::Caller;
use palisade_core::command::{
    Bootstrap, ClusterVersion, Command, EndLockDelay, EndOverdue, EndWait, Envelope, ExpireSessions,
    ExpireUnnotified, Expiry, LeaderReady, MissedDeadline, RecordKeepalives, RetireKey, SetVersion, Tick,
};
use palisade_core::ids::{
    AcquisitionId, ClusterId, ClusterName, Incarnation, KeyHash, LockName, LogIndex, NodeId, Principal,
    RequestNumber, SessionId, Slot, Term, WallTime,
};
use palisade_core::limits::Limits;
use palisade_core::reply::{Applied, Reply};
use palisade_core::table::LockTable;
use palisade_core::token::TokenBase;

use super::requests;

pub(super) const CLUSTER: ClusterId = ClusterId(*b"cluster-id-bytes");
pub(super) const INCARNATION: Incarnation = Incarnation(*b"incarnation-16-b");
pub(super) const NOW: WallTime = WallTime(1_790_000_000_000_000);
pub(super) const EPOCH: LogIndex = LogIndex(2);

/// Each line has the index of an entry, and its request in the form of `requests::run`. `other_command` has the missing entries.
const REQUESTS: &str = r#"3 add_principal {"principal":"app","rights":["acquire *","observe a"],"request_id":1}
4 change_principal {"principal":"app","allow":["fence *"],"disallow":["observe a"],"limits":{"sessions":4,"locks":9,"bytes":99999}}
5 open_session {"key":"5","ttl_ms":70000,"client":"one"}
6 open_session {"key":"6","client":"two"}
7 open_session {"key":"7","ttl_ms":2000,"client":"three"}
8 acquire {"key":"5","number":1,"locks":[{"lock":"a","fenced_by":["db","s3"]}],"hold_max_ms":5000,"progress_timeout_ms":1000}
9 acquire {"key":"6","number":1,"locks":[{"lock":"a","lock_delay_ms":9}],"wait":true,"task":"t","metadata":"m"}
10 acquire {"key":"6","number":2,"first_incomplete":1,"locks":[{"lock":"b","mode":"shared"}],"task":"u"}
11 acquire {"key":"7","number":1,"locks":[{"lock":"b","mode":"shared"}]}
12 acquire {"key":"5","number":2,"locks":[{"lock":"c","capacity":3,"slots":2}]}
13 acquire {"key":"7","number":2,"locks":[{"lock":"a"},{"lock":"c","capacity":3}],"wait_ms":50}
14 set_metadata {"key":"5","number":1,"token":8,"metadata":"leader","revision":1}
15 set_checkpoint {"key":"5","number":2,"token":12,"lock":"c","slot":1,"checkpoint":"half","revision":1}
16 report_progress {"key":"5","number":1,"token":8,"report":1}
17 set_delay_rule {"prefix":"d","rule":{"min_ms":1,"max_ms":20000,"fenced_by":["db"]}}
20 report_rejections {"resource":"db","stale":[{"lock":"a","token":1,"lowest_accepted":8,"count":2}],"accepted":[{"lock":"a","token":8,"count":3,"first_at_us":1,"last_at_us":2}]}
21 release {"key":"5","number":2,"token":12,"lock":"c","slot":0}
22 set_capacity {"lock":"c","capacity":1}
25 confirm_floor {"resource":"db","lock":"a","slot":0,"floor":24}
27 acquire {"key":"7","number":3,"locks":[{"lock":"a"}],"wait":true}
28 cancel {"key":"7","number":3}
29 break_lock {"lock":"a","slot":0,"token":26,"lock_delay_ms":5}
31 set_settings {"settings":{"sessions_max":5,"slot_memories_max":2,"history_others_max":2,"ended_sessions_max":2}}
32 restore {"lines":["{\"checkpoint\":{\"lock\":\"e\",\"slot\":0,\"changed\":9,\"value\":{\"text\":\"x\",\"token\":9,\"owner\":\"app\"}}}"]}
33 renew_principal {"principal":"app","overlap_ms":1000,"request_id":2}
35 end_session {"session":5,"lock_delay_ms":1}
36 open_session {"key":"36"}
37 close_session {"key":"36"}
40 end_sessions {"principal":"app","lock_delay_ms":3}
41 revoke_principal {"principal":"app","end_sessions":true}"#;
const LAST_INDEX: u64 = 41;

/// The entries, of which the first one has the index 1.
pub(super) static LOG: LazyLock<Vec<Envelope>> = LazyLock::new(|| (1..=LAST_INDEX).map(entry).collect());

/// The lock table after 0 entries, after 1 entry, and so on.
pub(super) static TABLES: LazyLock<Vec<LockTable>> = LazyLock::new(|| {
    let mut tables = vec![LockTable::new()];
    for envelope in LOG.iter() {
        let mut table = tables.last().unwrap().clone();
        let reply = apply(&mut table, envelope).reply;
        assert!(!matches!(reply, Reply::Refused(_)), "entry {} of the scenario: {reply:?}", tables.len());
        tables.push(table);
    }
    tables
});

/// Returns a table with holders, waiters, a checkpoint, a rule and reports.
pub(super) fn busy_table() -> &'static LockTable {
    &TABLES[20]
}

/// Returns a table that also has a lock-delay, ended sessions and a history.
pub(super) fn late_table() -> &'static LockTable {
    &TABLES[33]
}

/// Applies the next entry, and checks the invariants.
pub(super) fn apply(table: &mut LockTable, envelope: &Envelope) -> Applied {
    let applied = table.apply(next_index(table), envelope);
    assert_eq!(table.check_invariants(), Ok(()), "after {envelope:?}");
    applied
}

pub(super) fn next_index(table: &LockTable) -> LogIndex {
    LogIndex(table.header().applied.0 + 1)
}

pub(super) fn envelope(command: Command) -> Envelope {
    Envelope { wall: NOW, node: NodeId(1), command, caller: None }
}

/// Returns the principal of all sessions.
pub(super) fn app() -> Principal {
    Principal::new("app").unwrap()
}

/// Returns the requests, each with the index of its entry.
pub(super) fn request_texts() -> impl Iterator<Item = (u64, &'static str)> {
    REQUESTS.lines().map(|line| line.split_once(' ').map(|(at, text)| (at.parse().unwrap(), text)).unwrap())
}

fn entry(index: u64) -> Envelope {
    let Some((_, text)) = request_texts().find(|(at, _)| *at == index) else {
        return envelope(other_command(index));
    };
    let command = requests::read(text.as_bytes()).flatten().unwrap_or_else(|| panic!("refused: {text}"));
    let caller = command.session().map(|_| Caller { principal: app(), generation: Some(3), address: None });
    Envelope { caller: caller.filter(|_| index.is_multiple_of(2)), ..envelope(command) }
}

/// Returns the commands that nodes propose by themselves.
fn other_command(index: u64) -> Command {
    let id = |session, number| AcquisitionId { session: SessionId(session), number: RequestNumber(number) };
    let expiry = |session, last_command| Expiry::new(SessionId(session), LogIndex(last_command));
    let (epoch, lock) = (EPOCH, LockName::new("a").unwrap());
    match index {
        1 => Command::Bootstrap(Bootstrap {
            cluster: CLUSTER,
            name: ClusterName::new("fuzz").unwrap(),
            incarnation: INCARNATION,
            limits: Limits::default(),
            token_base: TokenBase::default(),
            version: ClusterVersion(1),
            members: Vec::new(),
        }),
        2 => Command::LeaderReady(LeaderReady { term: Term(1), node: NodeId(1), nonce: 1 }),
        18 => Command::Tick(Tick { epoch, previous: None }),
        19 => Command::RecordKeepalives(RecordKeepalives { sessions: vec![SessionId(5)] }),
        23 => Command::EndWait(EndWait { epoch, acquisition: id(7, 2) }),
        24 => {
            let (grant, missed) = (LogIndex(8), MissedDeadline::HoldMax);
            Command::EndOverdue(EndOverdue { epoch, acquisition: id(5, 1), grant, missed })
        }
        26 => Command::EndLockDelay(EndLockDelay { epoch, lock, slot: Slot(0), began: LogIndex(24) }),
        30 => Command::ExpireSessions(ExpireSessions { epoch, sessions: vec![expiry(7, 28)] }),
        34 => {
            let unnotified = vec![RequestNumber(2)];
            Command::ExpireUnnotified(ExpireUnnotified { epoch, expiry: expiry(6, 10), unnotified })
        }
        38 => Command::RetireKey(RetireKey { key: KeyHash([9; 32]), principal: app() }),
        39 => Command::SetVersion(SetVersion { version: ClusterVersion::CURRENT }),
        _ => panic!("the scenario has no entry {index}"),
    }
}
