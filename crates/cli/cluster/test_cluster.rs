//! The IDs of the private clusters of `palisade dev -- COMMAND`.

use palisade_core::ids::ClusterId;
use palisade_host::Host;

/// The SQL of the fences knows this start too. No random ID has it by chance.
const PREFIX: [u8; 8] = [0x7e, 0x57, 0x7e, 0x57, 0x7e, 0x57, 0x7e, 0x57];

pub(crate) fn new_id() -> ClusterId {
    let mut id = ClusterId::default();
    Host::system().entropy.fill(&mut id.0);
    id.0[..PREFIX.len()].copy_from_slice(&PREFIX);
    id
}

/// Returns whether a table that one cluster has protected accepts the tokens of the other. A database outlives a run of tests.
pub(crate) fn share_tables(one: &str, other: &str) -> bool {
    let is_private = |id: &str| id.parse::<ClusterId>().is_ok_and(|id| id.0.starts_with(&PREFIX));
    one == other || (is_private(one) && is_private(other))
}
