//! The routes of admins and resources that change something.

use palisade_core::command::ClusterVersion;
use palisade_proto::compat::{self, wide};
use palisade_proto::v1;
use serde_json::{Value, json};

use super::fields::Fields;
use super::{Answer, Call, ok};
use crate::api::table::LeaderRequest;

impl Call {
    async fn set(&self, request: impl LeaderRequest) -> Answer {
        self.run(request).await?;
        ok(&json!({ "set": true }))
    }

    pub(super) async fn break_lock(mut self) -> Answer {
        let fields = &mut self.fields;
        let request = v1::BreakLockRequest {
            lock: fields.required("lock")?,
            slot: fields.or_default("slot")?,
            token: fields.required("token")?,
            lock_delay_ms: fields.optional("closed_ms")?,
        };
        let broken = self.run(request).await?;
        let holders: Value = broken.holders.iter().map(compat::holder).collect();
        ok(&json!({ "holders": holders, "closed_ms": wide(broken.lock_delay_ms) }))
    }

    pub(super) async fn end_session(mut self) -> Answer {
        let (session, lock_delay_ms) = (self.fields.required("session")?, self.fields.optional("closed_ms")?);
        let ended = self.run(v1::EndSessionRequest { session, lock_delay_ms }).await?;
        ok(&json!({ "held": ended.holding, "waited": ended.waiting }))
    }

    pub(super) async fn set_capacity(mut self) -> Answer {
        let (lock, capacity) = (self.fields.required("lock")?, self.fields.required("capacity")?);
        self.set(v1::SetCapacityRequest { lock, capacity }).await
    }

    pub(super) async fn set_delay_rule(mut self) -> Answer {
        let read = |mut fields: Fields| {
            let rule = v1::DelayRule {
                prefix: String::new(),
                min_ms: fields.required("least_ms")?,
                max_ms: fields.required("most_ms")?,
                fenced_by: fields.or_default("fenced_by")?,
            };
            fields.finish().map(|()| rule)
        };
        let (prefix, rule) =
            (self.fields.required("prefix")?, self.fields.optional("rule")?.map(read).transpose()?);
        self.set(v1::SetDelayRuleRequest { prefix, rule }).await
    }

    pub(super) async fn set_settings(mut self) -> Answer {
        let fields = &mut self.fields;
        // Nodes no longer publish signing keys, so this limit has no effect.
        fields.optional::<u32>("keys_max")?;
        // The earlier release raised its version to 2. Each cluster has what that version brought.
        let version = fields.optional::<u32>("cluster_version")?;
        let settings = v1::Settings {
            sessions_max: fields.optional("sessions_max")?,
            locks_max: fields.optional("locks_max")?,
            acquisitions_per_session_max: fields.optional("acquisitions_per_session_max")?,
            waiters_per_lock_max: fields.optional("waiters_per_lock_max")?,
            outcomes_per_session_max: fields.optional("outcomes_per_session_max")?,
            ended_sessions_max: fields.optional("ended_sessions_max")?,
            slot_memories_max: fields.optional("slot_memories_max")?,
            principals_max: None,
            lock_delay_default_ms: fields.optional("lock_delay_default_ms")?,
            checkpoint_bytes_max: fields.optional("baton_bytes_max")?,
            delay_rules_max: fields.optional("delay_rules_max")?,
            deadlock_search_max: fields.optional("cycle_search_max")?,
            history_expired_max: fields.optional("history_expired_max")?,
            history_others_max: fields.optional("history_others_max")?,
            cluster_version: version.filter(|version| *version != u32::from(ClusterVersion::UNUSED.0)),
        };
        self.set(v1::SetSettingsRequest { settings: Some(settings) }).await
    }

    pub(super) async fn confirm_floor(mut self) -> Answer {
        let fields = &mut self.fields;
        let request = v1::ConfirmFloorRequest {
            resource: fields.required("guard")?,
            lock: fields.required("lock")?,
            slot: fields.or_default("slot")?,
            floor: fields.required("floor")?,
        };
        self.run(request).await?;
        ok(&json!({ "confirmed": true }))
    }

    pub(super) async fn report_rejections(mut self) -> Answer {
        self.api.admit_reports(self.authenticated.caller.address, 1)?;
        let fields = &mut self.fields;
        let other = |item: &mut Fields| {
            Ok(v1::OtherRejection {
                reason: item.required("reason")?,
                count: item.optional("count")?.unwrap_or(1),
            })
        };
        let request = v1::ReportRejectionsRequest {
            resource: fields.required("guard")?,
            stale: fields.list("stale", stale)?,
            unnamed: fields.or_default("unnamed")?,
            others: fields.list("others", other)?,
            ago_ms: fields.or_default("ago_ms")?,
            accepted: Vec::new(),
        };
        self.run(request).await?;
        ok(&json!({ "taken": true }))
    }
}

fn stale(fields: &mut Fields) -> Result<v1::StaleRejection, v1::Error> {
    Ok(v1::StaleRejection {
        lock: fields.required("lock")?,
        slot: fields.or_default("slot")?,
        token: fields.required("presented")?,
        client: fields.or_default("client")?,
        session: fields.or_default("session")?,
        number: fields.or_default("number")?,
        lowest_accepted: fields.required("mark")?,
        by_floor: fields.or_default("by_floor")?,
        count: fields.optional("count")?.unwrap_or(1),
    })
}
