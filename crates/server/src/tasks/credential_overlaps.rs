//! Ends overlaps. After an admin renews the credential of a principal, the previous one stays valid for a time: the *overlap*.
//!
//! The leader proposes the end of each overlap. Followers measure overlaps too, so that a new leader doesn't start them again.
//! Nodes use their monotonic clocks, so a wrong date doesn't change the length.
//!
//! The exception is an overlap that is already running when a node has started and caught up with the log. The node then uses the
//! wall clock to estimate how much of it has passed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use palisade_core::command::{AccessChange, ChangeAccess, Command};
use palisade_core::ids::Principal;
use palisade_host::Moment;

use crate::node_state::NodeState;

const CHECK_EVERY: Duration = Duration::from_millis(250);

/// The end of each overlap, by the principal and the generation of its previous credential.
type Deadlines = BTreeMap<(Principal, u64), Moment>;

/// Tracks all overlaps and, while this node is the leader, proposes to end those whose time is up. Never returns.
pub(crate) async fn run(state: Arc<NodeState>) {
    let mut changes = state.access_changes.subscribe();
    while !state.has_caught_up.load(Ordering::Relaxed) {
        tokio::time::sleep(CHECK_EVERY).await;
    }
    let mut ends = deadlines(&state, None);
    loop {
        tokio::select! {
            biased;
            _ = changes.changed() => ends = deadlines(&state, Some(&ends)),
            () = tokio::time::sleep(CHECK_EVERY), if !ends.is_empty() => {}
        }
        let now = state.host.clock.now();
        let is_due = |end: &Moment| *end <= now && state.serving().is_some();
        for ((principal, generation), _) in ends.iter().filter(|(_, end)| is_due(end)) {
            let change = AccessChange::EndOverlap { generation: *generation };
            let command = Command::ChangeAccess(ChangeAccess { principal: principal.clone(), change });
            // After a failure, the next check proposes it again.
            let _ = state.replica.propose(command).await;
        }
    }
}

/// Returns the ends of the current overlaps. `known` is the result of the previous call, or `None` for the first call.
fn deadlines(state: &NodeState, known: Option<&Deadlines>) -> Deadlines {
    let clock = &state.host.clock;
    state.replica.read(|table| {
        let ends = table.accounts().iter().filter_map(|(principal, account)| {
            let overlap = account.overlap.as_ref()?;
            let (id, length) =
                ((principal.clone(), overlap.credential.generation), Duration::from_millis(overlap.length.0));
            let end = match known {
                Some(known) => known.get(&id).copied().unwrap_or_else(|| clock.now() + length),
                None => {
                    let passed =
                        Duration::from_micros(clock.wall_micros().saturating_sub(overlap.began_at.0));
                    clock.now() + length.saturating_sub(passed)
                }
            };
            Some((id, end))
        });
        ends.collect()
    })
}
