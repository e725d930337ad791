//! The routes that only read.

use palisade_core::rights::Verb;
use palisade_proto::compat::{self, wide};
use palisade_proto::v1::{self, request::Op, response::Result as Body};
use serde_json::{Value, json};

use super::{Answer, Call, ok, unexpected};
use crate::api::{Access, Locks};

impl Call {
    /// Runs a request for a list. As in today's API, each principal has only one at a time, because writing its JSON takes long.
    async fn list(&self, op: Op, write: impl FnOnce(Body) -> Option<Value>) -> Answer {
        let share = self.api.coordinator.shares.of(Some(&self.authenticated.caller.principal));
        let _turn = share.json_list.lock().await;
        ok(&write(self.run(op).await?).ok_or_else(unexpected)?)
    }

    pub(super) async fn who(mut self) -> Answer {
        let op = Op::GetLock(v1::GetLockRequest { lock: self.fields.required("name")? });
        let Body::GetLock(response) = self.run(op).await? else { return Err(unexpected()) };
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
        let write = |body| if let Body::ListLocks(list) = body { Some(compat::locks(&list)) } else { None };
        self.list(Op::ListLocks(request), write).await
    }

    pub(super) async fn sessions(mut self) -> Answer {
        let fields = &mut self.fields;
        let request = v1::ListSessionsRequest {
            client: fields.or_default("client")?,
            limit: fields.or_default("limit")?,
            after: fields.or_default("after")?,
        };
        let write =
            |body| if let Body::ListSessions(list) = body { Some(compat::sessions(&list)) } else { None };
        self.list(Op::ListSessions(request), write).await
    }

    pub(super) async fn history(mut self) -> Answer {
        let fields = &mut self.fields;
        let lock: String = fields.required("name")?;
        let (limit, before) = (fields.or_default("limit")?, fields.or_default("before")?);
        let write =
            |body| if let Body::GetHistory(page) = body { Some(compat::history(&lock, &page)) } else { None };
        self.list(Op::GetHistory(v1::GetHistoryRequest { lock: lock.clone(), limit, before }), write).await
    }

    pub(super) async fn audit(mut self) -> Answer {
        let fields = &mut self.fields;
        let request = v1::ListIncidentsRequest {
            prefix: fields.or_default("prefix")?,
            since_us: fields.or_default("since_us")?,
            limit: fields.or_default("limit")?,
            before: fields.or_default("before")?,
        };
        let write =
            |body| if let Body::ListIncidents(page) = body { Some(compat::audit(&page)) } else { None };
        self.list(Op::ListIncidents(request), write).await
    }

    pub(super) async fn rejections(mut self) -> Answer {
        let fields = &mut self.fields;
        let request = v1::ListRejectionsRequest {
            prefix: fields.or_default("prefix")?,
            since_us: fields.or_default("since_us")?,
            limit: fields.or_default("limit")?,
        };
        let write =
            |body| if let Body::ListRejections(list) = body { Some(compat::rejections(&list)) } else { None };
        self.list(Op::ListRejections(request), write).await
    }

    pub(super) async fn settings(self) -> Answer {
        let response = self.run(Op::GetSettings(v1::GetSettingsRequest {})).await?;
        let Body::GetSettings(settings) = response else { return Err(unexpected()) };
        ok(&compat::settings(&settings))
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
        ok(&compat::verdict(response.results.first().ok_or_else(unexpected)?))
    }
}
