//! Turns the write of a Lease into one of the calls `lock`, `renew` and `unlock`.
//!
//! The lock can change between the read and the call. That is safe, because each call only succeeds for a free lock, or for the
//! session of the hold that was read.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use palisade_core::ids::ClientName;
use palisade_core::limits::{TTL_MAX, TTL_MIN};
use palisade_core::rights::Verb;
use palisade_proto::convert::{ErrorName, error_code};
use palisade_proto::v1;
use serde_json::json;

use super::body::WantedLease;
use super::lease::{Lease, LeaseName, Notes, State};
use super::patch::{Patch, PatchType};
use super::sender::TOKEN_HEADER;
use super::{Leases, Status, ok};
use crate::api::simple;
use crate::security::access::{Access, Locks};

/// The duration with which client-go releases a Lease.
const RELEASE_SECONDS: i32 = 1;
const DEFERRED_RELEASE: &str =
    "299 - \"this release may come from an earlier leader, so the Lease stays held until it expires\"";

impl Leases<'_> {
    pub(super) async fn create(&self, name: &LeaseName, wanted: &WantedLease) -> Result<Response, Status> {
        if self.read_for_write(name).await?.is_some() {
            return Err(Status::exists(name));
        }
        self.acquire_new(name, wanted).await
    }

    async fn acquire_new(&self, name: &LeaseName, wanted: &WantedLease) -> Result<Response, Status> {
        if wanted.identity().is_empty() {
            return Err(Status::invalid(
                "a new Lease needs a holderIdentity, because a free lock isn't stored",
            ));
        }
        let created = self.acquire(name, wanted).await;
        let mut response =
            created.map_err(|error| if error.is_conflict() { Status::exists(name) } else { error })?;
        *response.status_mut() = StatusCode::CREATED;
        Ok(response)
    }

    pub(super) async fn update(&self, name: &LeaseName, wanted: &WantedLease) -> Result<Response, Status> {
        let lease = self.read_for_write(name).await?.ok_or_else(|| Status::no_lease(name))?;
        if self.may_be_stale_release(&lease, wanted).await? {
            // After a conflict, client-go would repeat its release for several seconds, and only then stop its work.
            let mut response = ok(&lease.to_json());
            response.headers_mut().insert(header::WARNING, HeaderValue::from_static(DEFERRED_RELEASE));
            return Ok(response);
        }
        self.write(&lease, wanted).await
    }

    pub(super) async fn patch(
        &self,
        name: &LeaseName,
        patch_type: PatchType,
        patch: &Patch,
    ) -> Result<Response, Status> {
        let lease = self.read_for_write(name).await?;
        let current = match &lease {
            Some(lease) => lease.to_json(),
            None if patch_type == PatchType::Apply => json!({ "metadata": { "name": name.name } }),
            None => return Err(Status::no_lease(name)),
        };
        let has_acquired =
            lease.as_ref().and_then(Lease::notes).is_some_and(|it| self.sender.has_acquired(it));
        let wanted =
            patch.apply(&current, |holder| has_acquired || self.sender.manager.as_deref() == Some(holder))?;
        wanted.name_in(&name.namespace, Some(&name.name))?;
        match &lease {
            Some(lease) => self.write(lease, &wanted).await,
            None if wanted.version().is_empty() => self.acquire_new(name, &wanted).await,
            None => Err(Status::no_lease(name)),
        }
    }

    /// Returns whether a release could come from an earlier leader that doesn't know of its loss.
    ///
    /// Since version 0.34, client-go reads the current version for its release, and ignores the holder that it finds. So the
    /// request of a woken leader equals that of its successor, and only the connection differs.
    async fn may_be_stale_release(&self, lease: &Lease, wanted: &WantedLease) -> Result<bool, Status> {
        let Some(notes) = lease.notes() else { return Ok(false) };
        let is_release = wanted.identity().is_empty() && wanted.seconds() == RELEASE_SECONDS;
        if !is_release || wanted.version() != lease.version.to_string() || self.sender.has_acquired(notes) {
            return Ok(false);
        }
        if self.sender.is_other_process(notes) {
            return Ok(true);
        }
        if self.sender.uses_connection_of(notes) {
            return Ok(false);
        }
        let request = v1::GetHistoryRequest { lock: lease.name.lock(), ..v1::GetHistoryRequest::default() };
        let history = self.api.call(self.caller, request).await?;
        // Only a lost hold has a TTL in the history.
        Ok(history.holds.iter().any(|hold| hold.ttl_ms > 0))
    }

    async fn write(&self, lease: &Lease, wanted: &WantedLease) -> Result<Response, Status> {
        let name = &lease.name;
        if wanted.version() != lease.version.to_string() {
            return Err(Status::conflict("the Lease has another resourceVersion; read it again"));
        }
        match (&lease.state, wanted.identity()) {
            (State::Free, "") => Ok(released(lease, wanted)),
            (State::Free, _) => self.acquire(name, wanted).await,
            (State::Held { notes: Some(notes), identity }, _) if self.sender.is_other_process(notes) => {
                Err(Status::conflict(format!("the Lease is held by another process, as {identity:?}")))
            }
            (State::Held { notes: Some(notes), .. }, "") => {
                Ok(released(&self.release(name, notes).await?, wanted))
            }
            (State::Held { notes: Some(notes), identity }, wanted_by) if identity == wanted_by => {
                self.renew(lease, notes, wanted).await
            }
            (State::Held { .. } | State::InLockDelay { .. }, _) => {
                Err(Status::conflict(format!("the Lease is held by {:?}", lease.identity())))
            }
        }
    }

    async fn read_for_write(&self, name: &LeaseName) -> Result<Option<Lease>, Status> {
        self.api
            .authorize(self.caller, "write_lease", &Access::To(Verb::Acquire, Locks::One(&name.lock())))
            .await?;
        self.read_own(name).await
    }

    async fn acquire(&self, name: &LeaseName, wanted: &WantedLease) -> Result<Response, Status> {
        let identity = wanted.identity().to_owned();
        ClientName::new(&identity).map_err(|why| Status::invalid(format!("holderIdentity: {why}")))?;
        let mut random = [0; 16];
        self.api.state.host.entropy.fill(&mut random);
        let notes = Notes {
            key: format!("{:032x}", u128::from_le_bytes(random)),
            seconds: seconds_of(wanted)?,
            process: self.sender.process.clone(),
            connection: self.sender.connection,
        };
        let request = v1::LockRequest {
            key: notes.key.clone(),
            lock: name.lock(),
            client: identity.clone(),
            ttl_ms: (u64::from(notes.seconds) * 1_000).max(TTL_MIN.0),
            metadata: json!(notes).to_string(),
            ..v1::LockRequest::default()
        };
        let grant = simple::lock(self.api, self.caller, request).await?;
        let (name, now_us) = (name.clone(), self.now_us());
        let state = State::Held { identity, notes: Some(notes) };
        let lease = Lease { name, state, version: grant.token, since_us: now_us, now_us };
        Ok(for_holder(&lease, grant.safe_ms, &grant.sequencer))
    }

    async fn renew(&self, lease: &Lease, notes: &Notes, wanted: &WantedLease) -> Result<Response, Status> {
        // A session keeps its TTL. A holder that expected a longer one would work for too long.
        if seconds_of(wanted)? > notes.seconds {
            let message =
                format!("leaseDurationSeconds can't rise above {} while the Lease is held", notes.seconds);
            return Err(Status::conflict(message));
        }
        let sequencer = self.sequencer(&lease.name, notes).await?;
        let renewed = simple::renew(self.api, self.caller, v1::RenewRequest { key: notes.key.clone() }).await;
        Ok(for_holder(lease, renewed.map_err(|error| session_error(&lease.name, error))?.safe_ms, &sequencer))
    }

    /// Returns the sequencer of the holder, which is empty if the cluster has no key. It fails unless the session of `notes` holds
    /// this lock. A holder writes its own metadata, so the key there could belong to the holder of another Lease.
    async fn sequencer(&self, name: &LeaseName, notes: &Notes) -> Result<String, Status> {
        let request = v1::GetSequencerRequest {
            key: notes.key.clone(),
            number: simple::NUMBER,
            lock: name.lock(),
            slot: 0,
        };
        match self.api.call(self.caller, request).await {
            Ok(signed) => Ok(signed.sequencer),
            Err(error) if ErrorName::parse(&error.name) == Some(ErrorName::NoClusterKey) => Ok(String::new()),
            Err(error) => Err(session_error(name, error)),
        }
    }

    async fn release(&self, name: &LeaseName, notes: &Notes) -> Result<Lease, Status> {
        self.sequencer(name, notes).await?;
        let unlocked = self.api.call(self.caller, v1::UnlockRequest { key: notes.key.clone() }).await;
        unlocked.map_err(|error| session_error(name, error))?;
        self.read(name).await?.ok_or_else(|| Status::no_lease(name))
    }
}

/// Returns the response to a release. A writer that has sent an empty holder gets it back, as from Kubernetes.
fn released(lease: &Lease, wanted: &WantedLease) -> Response {
    ok(&if wanted.has_identity_field() { lease.to_json_with_holder() } else { lease.to_json() })
}

fn seconds_of(wanted: &WantedLease) -> Result<u32, Status> {
    let (seconds, max) = (wanted.seconds(), TTL_MAX.0 / 1_000);
    let valid = u32::try_from(seconds).ok().filter(|seconds| (1..=max).contains(&u64::from(*seconds)));
    valid.ok_or_else(|| {
        Status::invalid(format!("leaseDurationSeconds must be between 1 and {max}, but is {seconds}"))
    })
}

/// Converts the error of a call that used the holder's session.
fn session_error(name: &LeaseName, error: v1::Error) -> Status {
    match ErrorName::parse(&error.name) {
        Some(ErrorName::Unauthenticated | ErrorName::KeyInUse) => {
            Status::conflict("the Lease is held by another principal")
        }
        Some(ErrorName::NotHeld) => Status::lost(name),
        _ if error_code(&error.name).1 == 410 => Status::lost(name),
        _ => error.into(),
    }
}

/// Returns the Lease with the headers that only its holder gets. A stale leader could read a current token from the Lease itself.
fn for_holder(lease: &Lease, safe_ms: u64, sequencer: &str) -> Response {
    let mut response = ok(&lease.to_json());
    let headers = response.headers_mut();
    headers.insert(TOKEN_HEADER, lease.version.into());
    headers.insert("palisade-safe-ms", safe_ms.into());
    if let Some(sequencer) = HeaderValue::from_str(sequencer).ok().filter(|value| !value.is_empty()) {
        headers.insert("palisade-sequencer", sequencer);
    }
    response
}
