//! The clients of a simulation. Together they use the whole API for locks, and record what they are told in the history.

mod actor;
mod duplicating;
mod holder;
mod http;
mod reader;
mod shard_member;
mod watcher;

pub(crate) use self::actor::Actor;
use super::machine::Sim;
use super::nodes::Nodes;
use super::world::World;

/// With this much metadata, a log entry doesn't fit into one packet.
pub(crate) const LARGE_METADATA_BYTES: usize = 2_000;

/// An exclusive lock without a lock-delay. No admin breaks it.
const PLAIN: &str = "plain";
/// An exclusive lock with lock-delays and checkpoints.
const DELAYED: &str = "delayed";
/// A lock with shared and exclusive holders.
const SHARED: &str = "shared";
const SEMAPHORE: &str = "semaphore";

/// Starts only the clients that compete for locks with the client library. Returns their machines.
pub(crate) fn start_holders(sim: &mut Sim, world: &World) -> Vec<String> {
    (0..world.scenario.clients)
        .map(|number| Actor::start(sim, world, &format!("c{number}"), holder::run))
        .collect()
}

/// Starts the clients. Returns the machines of those that hold locks.
pub(crate) fn start(sim: &mut Sim, world: &World, nodes: &Nodes) -> Vec<String> {
    let mut holders = start_holders(sim, world);
    holders.push(Actor::start(sim, world, "script", |actor| http::run(actor, nodes.clone())));
    Actor::start(sim, world, "reader", |actor| reader::run(actor, nodes.clone()));
    Actor::start(sim, world, "watcher", watcher::run);
    // Each run has only one of these, so that it stays short.
    if world.scenario.is_long {
        for name in ["long1", "long2"] {
            Actor::start(sim, world, name, |actor| http::abandon_long_lease(actor, nodes.clone()));
        }
    } else if world.dice("workload").one_in(2) {
        Actor::start(sim, world, "duplicating", |actor| duplicating::run(actor, nodes.clone()));
    } else {
        holders.extend(["member1", "member2"].map(|name| Actor::start(sim, world, name, shard_member::run)));
    }
    holders
}
