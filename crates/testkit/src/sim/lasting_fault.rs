//! The faults that can overlap and last, and what each one does to a connection or a disk.

use std::fmt::Debug;
use std::time::Duration;

use super::machine::{Interruption, Stop};

pub(crate) const INTERRUPTIONS: [Interruption; 4] = [
    Interruption::Stop(Stop::PowerFailure),
    Interruption::Stop(Stop::PowerFailure),
    Interruption::Stop(Stop::Kill),
    Interruption::Error,
];
/// The seconds by which a wall clock can jump: a little, an hour, or ten years.
pub(crate) const WALL_JUMPS: [i64; 6] = [-5, 5, -3_600, 3_600, -315_000_000, 315_000_000];

/// Returns the name under which a run counts a fault.
pub(crate) fn kind_of(fault: &impl Debug) -> String {
    format!("fault: {}", format!("{fault:?}").split([' ', '(']).next().unwrap_or_default())
}

/// A message with more bytes is *large*. This is about what fits into one packet.
const SMALL_BYTES_MAX: usize = 1_400;

/// Nodes are identified by the index of their machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// No message passes.
    Cut(Links),
    /// As with a wrong MTU, a connection hangs at its first large message.
    LoseLarge(Links),
    /// About half of the connections that the node has at this time hang. New ones work.
    StallConnections {
        node: usize,
        at: Duration,
    },
    /// Each round trip between this node and another one takes this much longer.
    Distant {
        node: usize,
        round_trip: Duration,
    },
    /// Each flush takes this long.
    SlowDisk {
        node: usize,
        flush: Duration,
    },
    /// No flush ends.
    HungDisk {
        node: usize,
    },
    /// No file can grow.
    FullDisk {
        node: usize,
    },
    /// The disk is interrupted in the middle of its work. If the node ends, its supervisor starts it again.
    Interrupt {
        node: usize,
        how: Interruption,
    },
    /// A bit on the disk flips, and the node may restart. If it refuses its data, an admin erases the disk.
    FlipBit {
        node: usize,
    },
    /// The node doesn't run.
    Down {
        node: usize,
        how: Stop,
    },
    Freeze {
        node: usize,
    },
    /// The number is a position in the list of clients.
    FreezeClient {
        client: usize,
    },
    WallJump {
        node: usize,
        seconds: i64,
    },
    /// The node loses its disk. When the fault ends, it starts with its old command.
    LostDisk {
        node: usize,
    },
}

/// Links between nodes. The links of clients always work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Links {
    OneWay { from: usize, to: usize },
    Between(usize, usize),
    From(usize),
    To(usize),
    Of(usize),
}

/// One direction of a connection between two nodes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Connection {
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) opened: Duration,
}

impl Links {
    fn contains(self, sender: usize, receiver: usize) -> bool {
        match self {
            Self::OneWay { from, to } => (from, to) == (sender, receiver),
            Self::Between(a, b) => (a, b) == (sender, receiver) || (b, a) == (sender, receiver),
            Self::From(node) => node == sender,
            Self::To(node) => node == receiver,
            Self::Of(node) => node == sender || node == receiver,
        }
    }
}

impl Fault {
    /// Returns whether a message of this size hangs on the connection.
    pub(crate) fn holds(self, connection: Connection, bytes: usize) -> bool {
        let Connection { from, to, opened } = connection;
        match self {
            Self::Cut(links) => links.contains(from, to),
            Self::LoseLarge(links) => bytes > SMALL_BYTES_MAX && links.contains(from, to),
            Self::StallConnections { node, at } => {
                Links::Of(node).contains(from, to)
                    && opened <= at
                    && (opened.as_millis() / 5).is_multiple_of(2)
            }
            _ => false,
        }
    }

    /// Returns how much longer a round trip between two nodes takes.
    pub(crate) fn round_trip(self, from: usize, to: usize) -> Duration {
        match self {
            Self::Distant { node, round_trip } if Links::Of(node).contains(from, to) => round_trip,
            _ => Duration::ZERO,
        }
    }

    /// Returns how long a flush of this machine takes, if the fault changes that.
    pub(crate) fn flush_time(self, machine: usize) -> Option<Duration> {
        match self {
            Self::SlowDisk { node, flush } if node == machine => Some(flush),
            Self::HungDisk { node } if node == machine => Some(Duration::MAX),
            _ => None,
        }
    }

    /// Returns whether the fault leaves these nodes and the links between them alone.
    pub(crate) fn spares(self, nodes: &[usize]) -> bool {
        match self {
            Self::Cut(links) | Self::LoseLarge(links) => {
                !nodes.iter().any(|from| nodes.iter().any(|to| from != to && links.contains(*from, *to)))
            }
            Self::StallConnections { node, .. }
            | Self::Distant { node, .. }
            | Self::SlowDisk { node, .. }
            | Self::HungDisk { node }
            | Self::FullDisk { node }
            | Self::Interrupt { node, .. }
            | Self::FlipBit { node }
            | Self::Down { node, .. }
            | Self::Freeze { node }
            | Self::WallJump { node, .. }
            | Self::LostDisk { node } => !nodes.contains(&node),
            // A run can't end before its clients do.
            Self::FreezeClient { .. } => false,
        }
    }
}
