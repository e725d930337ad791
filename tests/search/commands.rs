//! The commands that the clients, the resource and the admin send. The token base is 0, so a token is a log index.

use palisade_core::command::{
    Acquire, AcquirePart, Bootstrap, BreakLock, ClusterVersion, Command, ConfirmFloor, HoldOptions,
    LeaderReady, LockDelay, OpenSession, RecordKeepalives, Release, Wait,
};
use palisade_core::ids::{
    AcquisitionId, ClientName, ClusterId, ClusterName, Incarnation, KeyHash, LockName, Millis, NodeId,
    Principal, RequestNumber, ResourceName, SessionId, Slot, Term,
};
use palisade_core::limits::Limits;
use palisade_core::token::{Token, TokenBase};

use crate::scenario::Scenario;
use crate::state::Client;

/// The log begins with `Bootstrap` and `LeaderReady`. The sessions follow.
const FIRST_SESSION: u64 = 3;

pub(crate) fn lock() -> LockName {
    LockName::new("lock").expect("a valid name")
}

pub(crate) fn session(client: u8) -> SessionId {
    SessionId(FIRST_SESSION + u64::from(client))
}

pub(crate) fn client_of(session: SessionId) -> u8 {
    (session.0 - FIRST_SESSION) as u8
}

pub(crate) fn acquisition(client: u8) -> AcquisitionId {
    AcquisitionId { session: session(client), number: RequestNumber(1) }
}

pub(crate) fn token(number: u8) -> Token {
    Token::new(number.into()).expect("a grant has set it")
}

fn resource() -> ResourceName {
    ResourceName::new("db").expect("a valid name")
}

pub(crate) fn bootstrap() -> Command {
    Command::Bootstrap(Bootstrap {
        cluster: ClusterId([1; 16]),
        name: ClusterName::new("search").expect("a valid name"),
        incarnation: Incarnation([2; 16]),
        limits: Limits::default(),
        token_base: TokenBase::default(),
        version: ClusterVersion::CURRENT,
        members: Vec::new(),
    })
}

pub(crate) fn leader_ready(node: u8, term: Term) -> Command {
    Command::LeaderReady(LeaderReady { term, node: NodeId(u64::from(node) + 1), nonce: 7 })
}

pub(crate) fn open(scenario: &Scenario, client: u8) -> Command {
    Command::OpenSession(OpenSession {
        key: KeyHash([client + 1; 32]),
        principal: Principal::anonymous(),
        client: ClientName::new(&format!("client{client}")).expect("a valid name"),
        ttl: Millis(scenario.ttl_ms.into()),
    })
}

pub(crate) fn acquire(scenario: &Scenario, client: u8) -> Command {
    let role = scenario.clients[usize::from(client)];
    let part = AcquirePart {
        lock: lock(),
        mode: role.mode,
        capacity: scenario.capacity,
        slots: 1,
        delay: LockDelay::Explicit(Millis(scenario.lock_delay_ms.into())),
        fenced_by: role.is_fenced.then(resource).into_iter().collect(),
    };
    Command::Acquire(Acquire {
        session: session(client),
        number: Some(acquisition(client).number),
        first_incomplete: RequestNumber(0),
        parts: vec![part],
        wait: Wait::Unlimited,
        task: None,
        options: HoldOptions::default(),
    })
}

pub(crate) fn release(client: u8, known: Client) -> Command {
    Command::Release(Release { acquisition: acquisition(client), part: None, token: token(known.token) })
}

pub(crate) fn keepalive(client: u8) -> Command {
    Command::RecordKeepalives(RecordKeepalives { sessions: vec![session(client)] })
}

pub(crate) fn confirm_floor(slot: Slot, floor: Token) -> Command {
    Command::ConfirmFloor(ConfirmFloor {
        resource: resource(),
        lock: lock(),
        slot,
        floor,
        by: Principal::root(),
    })
}

pub(crate) fn break_lock(holder: Client) -> Command {
    Command::BreakLock(BreakLock {
        lock: lock(),
        slot: Slot(holder.slot.into()),
        token: token(holder.token),
        lock_delay: None,
        by: Principal::root(),
    })
}
