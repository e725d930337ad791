//! The routes that only read.

use palisade_core::rights::Verb;
use palisade_proto::compat::{self, wide};
use palisade_proto::v1;
use serde_json::{Value, json};

use super::{Answer, Call, ok};
use crate::api::table::LeaderRequest;
use crate::error;
use crate::security::access::{Access, Locks};

impl Call {
    /// Runs a request for a list. As in today's API, each principal has only one at a time, because writing its JSON takes long.
    async fn list<R: LeaderRequest>(&self, request: R, write: impl FnOnce(&R::Response) -> Value) -> Answer {
        let share = self.api.state.shares.of(Some(&self.authenticated.caller.principal));
        let _turn = share.json_list.lock().await;
        ok(&write(&self.run(request).await?))
    }

    pub(super) async fn who(mut self) -> Answer {
        let request = v1::GetLockRequest { lock: self.fields.required("name")? };
        let response = self.run(request).await?;
        ok(&compat::lock(&response.lock.unwrap_or_default()))
    }

    pub(super) async fn locks(mut self) -> Answer {
        let fields = &mut self.fields;
        let request = v1::ListLocksRequest {
            prefix: fields.or_default("prefix")?,
            limit: fields.or_default("limit")?,
            after: fields.or_default("after")?,
            busiest: false,
        };
        self.list(request, compat::locks).await
    }

    pub(super) async fn sessions(mut self) -> Answer {
        let fields = &mut self.fields;
        let request = v1::ListSessionsRequest {
            client: fields.or_default("client")?,
            limit: fields.or_default("limit")?,
            after: fields.or_default("after")?,
        };
        self.list(request, compat::sessions).await
    }

    pub(super) async fn history(mut self) -> Answer {
        let fields = &mut self.fields;
        let lock: String = fields.required("name")?;
        let (limit, before) = (fields.or_default("limit")?, fields.or_default("before")?);
        let request = v1::GetHistoryRequest { lock: lock.clone(), limit, before };
        self.list(request, |page| compat::history(&lock, page)).await
    }

    pub(super) async fn audit(mut self) -> Answer {
        let fields = &mut self.fields;
        let request = v1::ListIncidentsRequest {
            prefix: fields.or_default("prefix")?,
            since_us: fields.or_default("since_us")?,
            limit: fields.or_default("limit")?,
            before: fields.or_default("before")?,
        };
        self.list(request, compat::audit).await
    }

    pub(super) async fn rejections(mut self) -> Answer {
        let fields = &mut self.fields;
        let request = v1::ListRejectionsRequest {
            prefix: fields.or_default("prefix")?,
            since_us: fields.or_default("since_us")?,
            limit: fields.or_default("limit")?,
        };
        self.list(request, compat::rejections).await
    }

    pub(super) async fn settings(self) -> Answer {
        ok(&compat::settings(&self.run(v1::GetSettingsRequest {}).await?))
    }

    pub(super) async fn status(mut self) -> Answer {
        let local = self.fields.or_default("local")?;
        self.fields.finish()?;
        self.api.authorize(&self.authenticated.caller, "get_status", &Access::Status).await?;
        let mut status = compat::status(&self.api.status(local).await?);
        // A local status doesn't describe the leader.
        let leader = self.api.router.leader();
        status["leader"] = json!({ "node": wide(leader.node), "name": leader.name, "client_address": leader.client_address });
        ok(&status)
    }

    pub(super) async fn check(mut self) -> Answer {
        let (sequencer, lock) = (self.fields.required("sequencer")?, self.fields.or_default("lock")?);
        self.fields.finish()?;
        let (caller, items) =
            (&self.authenticated.caller, vec![v1::CheckItem { sequencer, lock, ..v1::CheckItem::default() }]);
        self.api.authorize(caller, "check", &Access::To(Verb::Observe, Locks::Unsigned(&items))).await?;
        let response = self.api.check_sequencers(caller, v1::CheckRequest { items }).await?;
        let result = response.results.first().ok_or_else(|| error::internal("the check has no result"))?;
        ok(&compat::verdict(result))
    }
}
