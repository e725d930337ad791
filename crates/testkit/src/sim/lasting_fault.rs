//! The faults that can overlap and last, and what each one does to a connection or a disk.

use std::time::Duration;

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
    StallConnections { node: usize, at: Duration },
    /// Each flush takes this long.
    SlowDisk { node: usize, flush: Duration },
    /// No flush ends.
    HungDisk { node: usize },
    /// The log waits for room, and no snapshot can be saved.
    FullDisk { node: usize },
    /// A write fails, so the node exits. Its supervisor starts it again.
    FailedWrite { node: usize },
    /// The machine has no power.
    PowerOff { node: usize },
    /// The node loses its disk. When the fault ends, it starts with its old command.
    LostDisk { node: usize },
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
    pub(crate) fn cuts(self, from: usize, to: usize) -> bool {
        matches!(self, Self::Cut(links) if links.contains(from, to))
    }

    /// Returns whether a message of this size hangs on the connection.
    pub(crate) fn holds(self, connection: Connection, bytes: usize) -> bool {
        let Connection { from, to, opened } = connection;
        match self {
            Self::LoseLarge(links) => bytes > SMALL_BYTES_MAX && links.contains(from, to),
            Self::StallConnections { node, at } => {
                Links::Of(node).contains(from, to)
                    && opened <= at
                    && (opened.as_millis() / 5).is_multiple_of(2)
            }
            _ => false,
        }
    }

    /// Returns how long a flush of this machine takes, if the fault changes that.
    pub(crate) fn flush_time(self, machine: usize) -> Option<Duration> {
        match self {
            Self::SlowDisk { node, flush } if node == machine => Some(flush),
            Self::HungDisk { node } | Self::FullDisk { node } if node == machine => Some(Duration::MAX),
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
            | Self::SlowDisk { node, .. }
            | Self::HungDisk { node }
            | Self::FullDisk { node }
            | Self::FailedWrite { node }
            | Self::PowerOff { node }
            | Self::LostDisk { node } => !nodes.contains(&node),
        }
    }
}
