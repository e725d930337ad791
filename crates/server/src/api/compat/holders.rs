//! The routes of lock holders. Each names its session by ID and secret.

use std::time::Duration;

use axum::http::StatusCode;
use palisade_core::access::Caller;
use palisade_core::ids::{Principal, SessionId};
use palisade_proto::compat::{self, hex, wide};
use palisade_proto::convert::{ErrorName, refusal};
use palisade_proto::v1::{self, cancel_response::State, request::Op, response::Result as Body};
use serde_json::json;
use sha2::{Digest, Sha256};

use super::fields::{Bytes, Fields, Secret};
use super::{Answer, Call, ok, removed};
use crate::api::call::{Acquired, CallResponse};
use crate::api::document::{JSON, document};
use crate::api::table::LeaderRequest;
use crate::error::bad_argument;

const POLL_DEFAULT_MS: u64 = 30_000;
const POLL_MAX_MS: u64 = 60_000;

/// Returns the session key for the SHA-256 of a secret. The earlier release stored only this hash, so a migration can derive the
/// key from nothing else.
pub fn session_key(secret_hash: &[u8; 32]) -> String {
    hex(secret_hash)
}

fn key_of(secret: &Secret) -> String {
    session_key(&Sha256::digest(&secret.0).into())
}

/// Opens a session with a key whose earlier session has ended. Only the request differs from `open_session`.
struct Reopen(v1::OpenSessionRequest);

impl LeaderRequest for Reopen {
    type Response = v1::OpenSessionResponse;

    fn into_op(self) -> Op {
        Op::ReopenSession(self.0)
    }

    fn response_of(result: Body) -> Option<Self::Response> {
        v1::OpenSessionRequest::response_of(result)
    }
}

impl Call {
    /// Takes the ID and the key of the session.
    fn session(&mut self) -> Result<(u64, String), v1::Error> {
        Ok((self.fields.required("session")?, key_of(&self.fields.required("secret")?)))
    }

    /// Returns how long the call may wait.
    pub(super) fn poll_time(&mut self) -> Result<Duration, v1::Error> {
        Ok(Duration::from_millis(
            self.fields.optional("poll_ms")?.unwrap_or(POLL_DEFAULT_MS).min(POLL_MAX_MS),
        ))
    }

    /// A migration gives all sessions to `root`. With `--insecure`, their holders call as `anonymous`, which has the same rights.
    /// Returns `root` for such a caller, and `None` for all others.
    fn root_instead(&self) -> Option<Caller> {
        let caller = &self.authenticated.caller;
        let root = Caller { principal: Principal::root(), generation: Some(0), address: caller.address };
        (caller.principal == Principal::anonymous()).then_some(root)
    }

    async fn run_in<R: LeaderRequest>(
        &self,
        session: u64,
        request: R,
    ) -> Result<CallResponse<R::Response>, v1::Error> {
        self.api.call_in(session, &self.caller_in(session)?, request).await
    }

    /// Returns the caller for a request of this session. The route must have taken all fields that it knows.
    fn caller_in(&self, session: u64) -> Result<Caller, v1::Error> {
        self.fields.finish()?;
        if session == 0 {
            return Err(refusal::session_unknown());
        }
        let is_of_root = self.api.state.replica.read(|table| {
            let live = table.session(SessionId(session)).map(|live| &live.principal);
            let ended = || table.ended_session(SessionId(session)).map(|ended| &ended.principal);
            live.or_else(ended).is_some_and(|owner| owner.as_str() == Principal::ROOT)
        });
        let root = self.root_instead().filter(|_| is_of_root);
        Ok(root.unwrap_or_else(|| self.authenticated.caller.clone()))
    }

    pub(super) async fn open(mut self) -> Answer {
        if self.fields.optional::<Fields>("replaces")?.is_some() {
            let instead = "close the earlier session if its process is dead, open a new one, and acquire the locks again";
            return Err(removed("a takeover of a session", instead));
        }
        let secret = self.fields.optional("secret")?.unwrap_or_else(|| {
            let mut bytes = vec![0; 32];
            self.api.state.host.entropy.fill(&mut bytes);
            Secret(bytes)
        });
        let (ttl_ms, client) = (self.fields.or_default("ttl_ms")?, self.fields.or_default("client")?);
        let request = v1::OpenSessionRequest { key: key_of(&secret), ttl_ms, client };
        let mut opened = self.run(request.clone()).await;
        match opened.as_ref().err().and_then(|error| ErrorName::parse(&error.name)) {
            // A script may use its secret again after its session has ended.
            Some(ErrorName::SessionClosed | ErrorName::SessionExpired | ErrorName::SessionEnded) => {
                opened = self.run(Reopen(request)).await;
            }
            Some(ErrorName::KeyInUse) if let Some(root) = self.root_instead() => {
                opened = self.api.call(&root, request).await;
            }
            _ => {}
        }
        let opened = opened?;
        let (session, ttl_ms) = (wide(opened.session), wide(opened.ttl_ms));
        ok(&json!({ "session": session, "ttl_ms": ttl_ms, "secret": hex(&secret.0), "took_over": null }))
    }

    pub(super) async fn keep_alive(mut self) -> Answer {
        let (session, key) = self.session()?;
        self.run_in(session, v1::KeepAliveRequest { key, number: 0 }).await?;
        ok(&json!({ "session": wide(session), "renewed": true }))
    }

    pub(super) async fn close(mut self) -> Answer {
        let (session, key) = self.session()?;
        // Unlike today's operation, this route fails for a session that is closed already, as a keepalive does.
        self.run_in(session, v1::KeepAliveRequest { key: key.clone(), number: 0 }).await?;
        self.run_in(session, v1::CloseSessionRequest { key, if_unused: false }).await?;
        ok(&json!({ "session": wide(session), "closed": true }))
    }

    pub(super) async fn acquire(mut self) -> Answer {
        let ((session, key), poll_time) = (self.session()?, self.poll_time()?);
        let fields = &mut self.fields;
        let mut locks = fields.list("parts", part)?;
        if fields.has("lock") {
            locks.push(part(fields)?);
        }
        let (wait, wait_ms) =
            match (fields.optional::<String>("wait")?.as_deref(), fields.optional("wait_ms")?) {
                (None | Some("none"), None) => (false, 0),
                (Some("session"), None) => (true, 0),
                (None, Some(wait_ms @ 1..)) => (false, wait_ms),
                _ => {
                    return Err(bad_argument(
                        "set either `wait` to \"none\" or \"session\", or `wait_ms` to at least 1",
                    ));
                }
            };
        let request = v1::AcquireRequest {
            key,
            number: fields.or_default("number")?,
            first_incomplete: fields.or_default("mark")?,
            locks,
            wait,
            wait_ms,
            task: fields.or_default("owner")?,
            want_sequencer: fields.optional("sequencer")?.unwrap_or(true),
            hold_max_ms: fields.or_default("hold_max_ms")?,
            progress_timeout_ms: fields.or_default("progress_every_ms")?,
            metadata: fields.or_default::<Bytes>("metadata")?.0,
        };
        let answer = self.api.acquire_within(session, &self.caller_in(session)?, request, poll_time).await?;
        let (status, mut value) = match answer.result {
            Acquired::Granted(grant) => (StatusCode::OK, compat::grant(&grant)),
            Acquired::Queued(v1::Queued { number, queue_position }) => (
                StatusCode::ACCEPTED,
                json!({ "state": "queued", "session": wide(session), "number": wide(number), "place": queue_position }),
            ),
        };
        value["renewed"] = answer.renewed.into();
        Ok(document(status, JSON, &value))
    }

    pub(super) async fn release(mut self) -> Answer {
        let ((session, key), fields) = (self.session()?, &mut self.fields);
        let (lock, slot): (String, u32) = (fields.or_default("lock")?, fields.or_default("slot")?);
        let (number, token) = (fields.required("number")?, fields.required("token")?);
        let request =
            v1::ReleaseRequest { key, number, token, slot: (!lock.is_empty()).then_some(slot), lock };
        let answer = self.run_in(session, request).await?;
        let released = answer.result;
        ok(&json!({ "ended": compat::ended(released.ended), "renewed": answer.renewed }))
    }

    pub(super) async fn cancel(mut self) -> Answer {
        let (session, key) = self.session()?;
        let request = v1::CancelRequest { key, number: self.fields.required("number")? };
        let answer = self.run_in(session, request).await?;
        let cancelled = answer.result;
        let was: State = cancelled.state();
        ok(&json!({ "was": was, "ended": compat::ended(cancelled.ended), "renewed": answer.renewed }))
    }

    pub(super) async fn set_metadata(mut self) -> Answer {
        let ((session, key), fields) = (self.session()?, &mut self.fields);
        let request = v1::SetMetadataRequest {
            key,
            number: fields.required("number")?,
            token: fields.required("token")?,
            metadata: fields.required::<Bytes>("metadata")?.0,
            revision: fields.or_default("revision")?,
        };
        let answer = self.run_in(session, request).await?;
        let written = answer.result;
        ok(&json!({ "revision": wide(written.revision), "renewed": answer.renewed }))
    }

    pub(super) async fn set_baton(mut self) -> Answer {
        let ((session, key), fields) = (self.session()?, &mut self.fields);
        let request = v1::SetCheckpointRequest {
            key,
            number: fields.required("number")?,
            token: fields.required("token")?,
            lock: fields.required("lock")?,
            slot: fields.or_default("slot")?,
            checkpoint: fields.required::<Bytes>("baton")?.0,
            revision: fields.or_default("revision")?,
        };
        let answer = self.run_in(session, request).await?;
        let written = answer.result;
        ok(&json!({ "revision": wide(written.revision), "renewed": answer.renewed }))
    }

    pub(super) async fn report_progress(mut self) -> Answer {
        let ((session, key), fields) = (self.session()?, &mut self.fields);
        let request = v1::ReportProgressRequest {
            key,
            number: fields.required("number")?,
            token: fields.required("token")?,
            report: fields.or_default("report")?,
        };
        let answer = self.run_in(session, request).await?;
        ok(&json!({ "reported": true, "renewed": answer.renewed }))
    }

    pub(super) async fn get_sequencer(mut self) -> Answer {
        let ((session, key), fields) = (self.session()?, &mut self.fields);
        let request = v1::GetSequencerRequest {
            key,
            number: fields.required("number")?,
            lock: fields.or_default("lock")?,
            slot: fields.or_default("slot")?,
        };
        let answer = self.run_in(session, request).await?;
        let signed = answer.result;
        ok(&json!({ "sequencer": signed.sequencer }))
    }
}

fn part(fields: &mut Fields) -> Result<v1::LockPart, v1::Error> {
    Ok(v1::LockPart {
        lock: fields.required("lock")?,
        mode: fields.or_default::<v1::Mode>("mode")?.into(),
        capacity: fields.or_default("capacity")?,
        slots: fields.or_default("permits")?,
        lock_delay_ms: fields.optional("lock_delay_ms")?,
        fenced_by: fields.or_default("fenced_by")?,
    })
}
