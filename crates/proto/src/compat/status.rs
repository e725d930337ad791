//! The status and the settings of the cluster.

use serde_json::{Value, json};

use super::{each, token_base, wide};
use crate::v1;

/// The limit of signing keys, which no longer exists. Programs that read it get its former default.
const KEYS_MAX: u32 = 64;

pub fn status(status: &v1::GetStatusResponse) -> Value {
    let leader = status.nodes.iter().find(|node| node.name == status.leader).cloned().unwrap_or_default();
    let nodes = each(&status.nodes, |node| {
        json!({
            "id": wide(node.id),
            "name": node.name,
            "role": node.role(),
            "peer_address": node.peer_address,
            "client_address": node.client_address,
            "committed": wide(node.committed),
            "applied": wide(node.applied),
            "uptime_s": wide(node.uptime_s),
            "version": node.version,
            "flush_p50_us": wide(node.flush_p50_us),
            "flush_p99_us": wide(node.flush_p99_us),
            "snapshot": wide(node.snapshot),
            "snapshots_installed": wide(node.snapshots_installed),
            "log_restarts": wide(node.log_restarts),
        })
    });
    json!({
        "healthy": status.serving,
        "cluster_name": status.cluster_name,
        "cluster_id": status.cluster_id,
        "incarnation": status.incarnation,
        "leader": { "node": wide(leader.id), "name": status.leader, "client_address": leader.client_address },
        "term": wide(status.term),
        "token_base": token_base(status.token_base),
        "locks_held": wide(status.slots_held),
        "sessions": wide(status.sessions),
        "waiters": wide(status.waiters),
        "nodes": nodes,
    })
}

/// Returns today's name of a setting, or `None` if the setting no longer exists.
pub fn current_setting_name(name: &str) -> Option<&str> {
    match name {
        "baton_bytes_max" => Some("checkpoint_bytes_max"),
        "cycle_search_max" => Some("deadlock_search_max"),
        "keys_max" => None,
        name => Some(name),
    }
}

pub fn settings(response: &v1::GetSettingsResponse) -> Value {
    let settings = response.settings.unwrap_or_default();
    let rules = each(&response.delay_rules, |rule| {
        json!({
            "prefix": rule.prefix,
            "least_ms": wide(rule.min_ms),
            "most_ms": wide(rule.max_ms),
            "fenced_by": rule.fenced_by,
        })
    });
    json!({
        "present": {
            "sessions_max": settings.sessions_max.map(wide),
            "locks_max": settings.locks_max.map(wide),
            "lock_delay_default_ms": settings.lock_delay_default_ms.map(wide),
            "baton_bytes_max": settings.checkpoint_bytes_max.map(wide),
            "acquisitions_per_session_max": settings.acquisitions_per_session_max,
            "waiters_per_lock_max": settings.waiters_per_lock_max,
            "outcomes_per_session_max": settings.outcomes_per_session_max,
            "ended_sessions_max": settings.ended_sessions_max,
            "slot_memories_max": settings.slot_memories_max,
            "keys_max": KEYS_MAX,
            "delay_rules_max": settings.delay_rules_max,
            "cycle_search_max": settings.deadlock_search_max,
            "history_expired_max": settings.history_expired_max,
            "history_others_max": settings.history_others_max,
            "cluster_version": settings.cluster_version,
        },
        "delay_rules": rules,
        "newest_version": response.newest_version,
    })
}
