//! Manages principals and their rights (`docs/secure/access.md`). Every change needs the right `admin`.

use std::time::Duration;

use palisade_core::ids::Principal;
use palisade_core::rights::Right;
use palisade_proto::v1;

use crate::client::Client;
use crate::connection::wire::call;
use crate::driver::spec::millis;
use crate::error::CallError;

/// How a principal proves its identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CredentialKind {
    /// With an access token that the cluster issues.
    AccessToken,
    /// With a client certificate. The URI among its subject alternative names is the name of the principal.
    Certificate,
}

impl Client {
    /// Adds a principal. With `CredentialKind::AccessToken`, the response contains its access token. Save it, because you can't
    /// look it up later.
    ///
    /// # Errors
    ///
    /// See [`CallError`]. `PRINCIPAL_EXISTS` if the name is in use.
    pub async fn add_principal(
        &self,
        principal: &Principal,
        rights: &[Right],
        kind: CredentialKind,
    ) -> Result<v1::AddPrincipalResponse, CallError> {
        let request = v1::AddPrincipalRequest {
            principal: principal.to_string(),
            rights: to_strings(rights),
            certificate: kind == CredentialKind::Certificate,
            request_id: self.handle.host.entropy.number(),
        };
        call!(self, AddPrincipal, request)
    }

    /// Replaces the credential of a principal, even if the principal was revoked. `overlap` is how long the previous credential
    /// stays valid, so that running clients have time to switch.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub async fn renew_principal(
        &self,
        principal: &Principal,
        kind: CredentialKind,
        overlap: Duration,
    ) -> Result<v1::RenewPrincipalResponse, CallError> {
        let request = v1::RenewPrincipalRequest {
            principal: principal.to_string(),
            overlap_ms: millis(overlap),
            certificate: kind == CredentialKind::Certificate,
            request_id: self.handle.host.entropy.number(),
        };
        call!(self, RenewPrincipal, request)
    }

    /// Gives a principal more rights.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub async fn allow(&self, principal: &Principal, rights: &[Right]) -> Result<(), CallError> {
        let request = v1::ChangePrincipalRequest { allow: to_strings(rights), ..empty_change(principal) };
        call!(self, ChangePrincipal, request).map(drop)
    }

    /// Removes exactly these rights, if the principal has them. Its waiting acquire requests fail if they need a removed right.
    /// It keeps the locks that it already holds.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub async fn disallow(&self, principal: &Principal, rights: &[Right]) -> Result<(), CallError> {
        let request = v1::ChangePrincipalRequest { disallow: to_strings(rights), ..empty_change(principal) };
        call!(self, ChangePrincipal, request).map(drop)
    }

    /// Limits how many sessions, locks and bytes a principal may use. A field that is `None` in `limits` keeps its current
    /// limit.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub async fn limit_principal(&self, principal: &Principal, limits: v1::Usage) -> Result<(), CallError> {
        let request = v1::ChangePrincipalRequest { limits: Some(limits), ..empty_change(principal) };
        call!(self, ChangePrincipal, request).map(drop)
    }

    /// Makes all credentials of a principal invalid. The request can also end its sessions, or delete it.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub async fn revoke_principal(
        &self,
        request: v1::RevokePrincipalRequest,
    ) -> Result<v1::RevokePrincipalResponse, CallError> {
        call!(self, RevokePrincipal, request)
    }

    /// Ends all sessions of a principal, as [`Client::end_session`] ends one.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub async fn end_sessions(
        &self,
        principal: &Principal,
        lock_delay: Option<Duration>,
    ) -> Result<v1::EndSessionsResponse, CallError> {
        let request = v1::EndSessionsRequest {
            principal: principal.to_string(),
            lock_delay_ms: lock_delay.map(millis),
        };
        call!(self, EndSessions, request)
    }

    /// Lists all principals except `root`, sorted by name. A caller that isn't an admin gets only itself.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub async fn principals(&self) -> Result<Vec<v1::Principal>, CallError> {
        let mut all: Vec<v1::Principal> = Vec::new();
        loop {
            let after = all.last().map(|last| last.name.clone()).unwrap_or_default();
            let page = call!(self, ListPrincipals, v1::ListPrincipalsRequest { after })?;
            all.extend(page.principals);
            if !page.more {
                return Ok(all);
            }
        }
    }
}

/// Returns a request that names the principal and changes nothing. Callers fill in the field that they want to change.
fn empty_change(principal: &Principal) -> v1::ChangePrincipalRequest {
    v1::ChangePrincipalRequest { principal: principal.to_string(), ..v1::ChangePrincipalRequest::default() }
}

fn to_strings(rights: &[Right]) -> Vec<String> {
    rights.iter().map(Right::to_string).collect()
}
