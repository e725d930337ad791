//! The workloads, which are the same for every service: `grant` (W1), `handoff` (W2), `keepalive` (W3), `failover` (W4, W7),
//! `check` (W5) and `crowd` (W6). Each returns its results as a JSON object, which `report.py` reads.

mod check;
mod crowd;
mod driver;
mod failover;
mod grant;
mod handoff;
mod keepalive;
mod tasks;

pub(crate) use check::check;
pub(crate) use crowd::Crowd;
pub(crate) use driver::drive;
pub(crate) use failover::{Victim, failover};
pub(crate) use grant::{Load, grant};
pub(crate) use handoff::handoff;
pub(crate) use keepalive::keepalive;

use std::sync::Arc;

use anyhow::Result;

use crate::backend::{Backend, Session};

/// Returns the number of connections: about one for 16 tasks, and at most 66. From three tasks on, it is a multiple of 3, so that
/// each node gets the same number.
fn connections_for(tasks: usize) -> usize {
    match tasks {
        0..=2 => tasks,
        3..=48 => 3,
        _ => (tasks / 16 / 3 * 3).clamp(6, 66),
    }
}

/// Opens `count` connections with one session each, to `node` or to all nodes in turn.
async fn open(backend: &dyn Backend, count: usize, node: Option<usize>) -> Result<Vec<Arc<dyn Session>>> {
    let mut sessions = Vec::with_capacity(count);
    for connection in 0..count {
        sessions.push(backend.open(node.unwrap_or(connection)).await?);
    }
    Ok(sessions)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sixteen_tasks_share_a_connection() {
        assert_eq!([1, 3, 16, 64, 256, 1_024].map(connections_for), [1, 3, 3, 6, 15, 63]);
    }
}
