//! Converts the requests of admins to log commands, and the cluster's settings to and from `v1::Settings`. It also
//! converts a resource's confirmation of a token floor.
//!
//! The parameter `by` is the principal that sent the request.

use palisade_core::command::{
    BreakLock, ClusterVersion, ConfirmFloor, EndSession, SetCapacity, SetDelayRule,
};
use palisade_core::history::HistorySizes;
use palisade_core::ids::{LockName, LockPrefix, Millis, Principal, ResourceName, SessionId, Slot};
use palisade_core::limits::{ADMIN_LOCK_DELAY_MAX, CAPACITY_MAX, Limits, RESOURCES_MAX};
use palisade_core::lock::DelayRule;
use palisade_core::rights::{Rights, Verb};
use palisade_core::table::LockTable;

use super::{BadArgument, common};
use crate::v1;

pub fn break_lock(by: Principal, message: &v1::BreakLockRequest) -> Result<BreakLock, BadArgument> {
    Ok(BreakLock {
        lock: LockName::new(&message.lock)?,
        slot: Slot(message.slot),
        token: common::token_from(message.token)?,
        lock_delay: lock_delay(message.lock_delay_ms)?,
        by,
    })
}

pub fn end_session(by: Principal, message: &v1::EndSessionRequest) -> Result<EndSession, BadArgument> {
    Ok(EndSession { session: SessionId(message.session), lock_delay: lock_delay(message.lock_delay_ms)?, by })
}

/// Checks the lock-delay that an admin chose for a broken lock or an ended session. It can be longer than a holder's
/// lock-delay, because it may also have to cover the rest of the holder's lease.
pub(super) fn lock_delay(delay: Option<u64>) -> Result<Option<Millis>, BadArgument> {
    match delay {
        Some(delay) if delay > ADMIN_LOCK_DELAY_MAX.0 => Err(BadArgument::out_of_range(
            format!(
                "the lock-delay must be at most {}, but is {}",
                common::duration(ADMIN_LOCK_DELAY_MAX),
                common::duration(Millis(delay))
            ),
            ADMIN_LOCK_DELAY_MAX.0,
        )),
        delay => Ok(delay.map(Millis)),
    }
}

pub fn set_capacity(message: &v1::SetCapacityRequest) -> Result<SetCapacity, BadArgument> {
    if message.capacity == 0 || message.capacity > CAPACITY_MAX {
        let text = format!("the capacity must be between 1 and {CAPACITY_MAX}, but is {}", message.capacity);
        return Err(BadArgument::out_of_range(text, CAPACITY_MAX.into()));
    }
    Ok(SetCapacity { lock: LockName::new(&message.lock)?, capacity: message.capacity })
}

pub fn set_delay_rule(message: &v1::SetDelayRuleRequest) -> Result<SetDelayRule, BadArgument> {
    let rule = message.rule.as_ref().map(|rule| {
        if rule.fenced_by.len() > RESOURCES_MAX {
            let text = format!(
                "a rule has at most {RESOURCES_MAX} resources, but this one has {}",
                rule.fenced_by.len()
            );
            return Err(BadArgument::out_of_range(text, RESOURCES_MAX as u64));
        }
        let fenced_by =
            rule.fenced_by.iter().map(|resource| ResourceName::new(resource)).collect::<Result<_, _>>()?;
        Ok(DelayRule { least: Millis(rule.min_ms), most: Millis(rule.max_ms), fenced_by })
    });
    Ok(SetDelayRule { prefix: LockPrefix::new(&message.prefix)?, rule: rule.transpose()? })
}

pub fn confirm_floor(by: Principal, message: &v1::ConfirmFloorRequest) -> Result<ConfirmFloor, BadArgument> {
    Ok(ConfirmFloor {
        resource: ResourceName::new(&message.resource)?,
        lock: LockName::new(&message.lock)?,
        slot: Slot(message.slot),
        floor: common::token_from(message.floor)?,
        by,
    })
}

/// All settings of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    pub limits: Limits,
    pub history: HistorySizes,
    pub version: ClusterVersion,
}

impl Settings {
    pub fn of(table: &LockTable) -> Self {
        let header = table.header();
        Self { limits: header.limits.clone(), history: table.history().sizes(), version: header.version }
    }

    /// Replaces the settings that a message has. The others stay as they are.
    pub fn with(mut self, set: &v1::Settings) -> Self {
        let limits = &mut self.limits;
        set_if_present(&mut limits.sessions_max, set.sessions_max);
        set_if_present(&mut limits.locks_max, set.locks_max);
        set_if_present(&mut limits.acquisitions_per_session_max, set.acquisitions_per_session_max);
        set_if_present(&mut limits.waiters_per_lock_max, set.waiters_per_lock_max);
        set_if_present(&mut limits.outcomes_per_session_max, set.outcomes_per_session_max);
        set_if_present(&mut limits.ended_sessions_max, set.ended_sessions_max);
        set_if_present(&mut limits.slot_memories_max, set.slot_memories_max);
        set_if_present(&mut limits.principals_max, set.principals_max);
        set_if_present(&mut limits.lock_delay_default.0, set.lock_delay_default_ms);
        set_if_present(&mut limits.checkpoint_bytes_max, set.checkpoint_bytes_max);
        set_if_present(&mut limits.delay_rules_max, set.delay_rules_max);
        set_if_present(&mut limits.deadlock_search_max, set.deadlock_search_max);
        set_if_present(&mut self.history.expired_max, set.history_expired_max);
        set_if_present(&mut self.history.others_max, set.history_others_max);
        // A version that is too large for a `u8` is also too new for every node, so the server refuses it.
        let version = set.cluster_version.map(|version| u8::try_from(version).unwrap_or(u8::MAX));
        set_if_present(&mut self.version.0, version);
        self
    }

    pub fn message(&self) -> v1::Settings {
        let Self { limits, history, version } = self;
        v1::Settings {
            sessions_max: Some(limits.sessions_max),
            locks_max: Some(limits.locks_max),
            acquisitions_per_session_max: Some(limits.acquisitions_per_session_max),
            waiters_per_lock_max: Some(limits.waiters_per_lock_max),
            outcomes_per_session_max: Some(limits.outcomes_per_session_max),
            ended_sessions_max: Some(limits.ended_sessions_max),
            slot_memories_max: Some(limits.slot_memories_max),
            principals_max: Some(limits.principals_max),
            lock_delay_default_ms: Some(limits.lock_delay_default.0),
            checkpoint_bytes_max: Some(limits.checkpoint_bytes_max),
            delay_rules_max: Some(limits.delay_rules_max),
            deadlock_search_max: Some(limits.deadlock_search_max),
            history_expired_max: Some(history.expired_max),
            history_others_max: Some(history.others_max),
            cluster_version: Some(version.0.into()),
        }
    }
}

fn set_if_present<T>(setting: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *setting = value;
    }
}

/// Returns the settings and the lock-delay rules. A rule is included only if `rights` allow observing at least one lock
/// name with its prefix. `newest` is the newest cluster version that this node supports.
pub fn get_settings(table: &LockTable, rights: &Rights, newest: ClusterVersion) -> v1::GetSettingsResponse {
    let visible = table
        .delay_rules()
        .iter()
        .filter(|(prefix, _)| rights.for_any(Verb::Observe, prefix.as_str()).is_some());
    let rules = visible.map(|(prefix, rule)| v1::DelayRule {
        prefix: prefix.as_str().to_owned(),
        min_ms: rule.least.0,
        max_ms: rule.most.0,
        fenced_by: rule.fenced_by.iter().map(|name| name.as_str().to_owned()).collect(),
    });
    v1::GetSettingsResponse {
        settings: Some(Settings::of(table).message()),
        delay_rules: rules.collect(),
        newest_version: newest.0.into(),
    }
}
