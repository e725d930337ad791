//! What the search knows at one moment, and the events that lead to the next moment.

use palisade_core::command::Command;
use palisade_core::table::LockTable;

use crate::lease::{LeaseClock, PendingActivity};
use crate::pool::Id;
use crate::scenario::Budgets;

#[derive(Clone, Debug, Hash)]
pub(crate) struct State {
    pub(crate) table: Id<LockTable>,
    /// The last table of node 0, once node 1 has taken over from it.
    pub(crate) former_table: Option<Id<LockTable>>,
    pub(crate) clocks: [Id<LeaseClock>; 2],
    pub(crate) term: u8,
    /// The number of steps of time that have passed.
    pub(crate) now: u8,
    /// Sorted, so that equal states have equal fingerprints.
    pub(crate) flights: Vec<Flight>,
    /// An entry that the leader has applied, but whose callback hasn't run yet.
    pub(crate) callback: Option<Callback>,
    pub(crate) clients: [Client; 3],
    /// For each slot, the lowest token that the resource accepts.
    pub(crate) resource_floors: [u8; 2],
    pub(crate) left: Budgets,
}

impl State {
    pub(crate) fn leader(&self) -> u8 {
        self.former_table.is_some().into()
    }
}

/// A request, a keepalive or a command that has no result yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Flight {
    /// `None` for a keepalive that bypasses the log. A majority has confirmed the leadership right after its arrival.
    pub(crate) command: Option<Id<Command>>,
    pub(crate) owner: Owner,
}

/// Who waits for the result of a flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Owner {
    Client(Call),
    Clock {
        node: u8,
    },
    /// The result changes nothing, or the owner has heard that the outcome is unknown.
    Nobody,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Call {
    pub(crate) client: u8,
    pub(crate) node: u8,
    pub(crate) is_keepalive: bool,
    /// The time at which it was sent, and at which it arrived. A later arrival could only make the lease longer.
    pub(crate) sent: u8,
    pub(crate) activity: Id<PendingActivity>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Callback {
    pub(crate) flight: Flight,
    pub(crate) has_renewed: bool,
    pub(crate) has_granted: bool,
}

/// What a client believes, and what has really happened to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Client {
    /// When it sent the last request whose response has renewed its lease.
    pub(crate) renewed_at: u8,
    pub(crate) knows_grant: bool,
    pub(crate) has_sent_release: bool,
    /// 0 until it is granted the lock.
    pub(crate) token: u8,
    pub(crate) slot: u8,
    pub(crate) holds: bool,
    pub(crate) expired_at: Option<u8>,
    /// If it has lost its hold: the time in milliseconds until which its slot must stay closed.
    pub(crate) closed_until_ms: Option<u32>,
    /// Another tenure has begun before that time, although the resource could still accept this client.
    pub(crate) is_delay_cut: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    TimePasses,
    ClockIsAsked {
        node: u8,
    },
    KeepaliveArrives {
        client: u8,
    },
    KeepaliveIsAnswered {
        flight: Flight,
        news: News,
    },
    /// It binds a new stream, or asks for its sequencer.
    ClientAsksForHolds {
        client: u8,
    },
    AcquireArrives {
        client: u8,
    },
    ReleaseArrives {
        client: u8,
    },
    ResourceConfirmsFloor {
        slot: u8,
    },
    AdminBreaksLock {
        client: u8,
    },
    Commit {
        flight: Flight,
        grants: Grants,
    },
    CallbackRuns,
    OutcomeIsUnknown {
        flight: Flight,
    },
    Election {
        node: u8,
    },
}

/// What the response to a keepalive says about the client's holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum News {
    Nothing,
    /// The holds in the latest table. A former leader has then applied the entries of its successor.
    Latest,
    /// The holds in the last table of the former leader.
    Former,
}

/// Whether the waiters to which an entry grants the lock have a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Grants {
    Sent,
    Unsent,
}
