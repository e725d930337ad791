//! Refuses requests that the caller has no right for, and notices when a caller loses its access.
//!
//! For a request that goes through the log, this check only avoids a useless entry, because the lock table checks the rights
//! again when it applies the command. For reads and watches, this is the only check.

use palisade_core::access::{Caller, Denial};
use palisade_core::rights::Rights;
use palisade_proto::convert::BadArgument;
use palisade_proto::convert::access::{denied, unauthenticated};
use palisade_proto::v1;

use super::NodeState;
use crate::security::access::Access;

/// A caller whose credential this node has verified.
#[derive(Clone, Debug)]
pub(crate) struct Authenticated {
    pub(crate) caller: Caller,
    /// The ID of the cluster key that issued the caller's access token. `None` if it sent none.
    pub(crate) key_id: Option<String>,
}

impl NodeState {
    /// Returns the rights of a caller. It has none if its credential is no longer valid.
    pub(crate) fn rights_of(&self, caller: &Caller) -> Rights {
        self.replica.read(|table| table.rights_of(caller).cloned().unwrap_or_default())
    }

    /// Returns whether the credential of a caller is valid, as far as this node has applied the log.
    pub(crate) fn accepts(&self, caller: &Caller) -> bool {
        self.replica.read(|table| table.rights_of(caller).is_some())
    }

    /// Returns the right that the caller lacks, or `None` if the request is allowed. Fails if its credential or a name in the
    /// request is invalid.
    pub(crate) fn denial(&self, caller: &Caller, access: &Access<'_>) -> Result<Option<Denial>, v1::Error> {
        self.replica.read(|table| {
            let rights = table.rights_of(caller).ok_or_else(unauthenticated)?;
            let Some((verb, locks)) = access.right() else { return Ok(None) };
            let target = locks.first_denied(verb, rights, table).transpose().map_err(BadArgument::from)?;
            Ok(target.map(|target| Denial {
                principal: caller.principal.clone(),
                verb,
                target,
                rights: rights.clone(),
            }))
        })
    }

    /// Fails if the caller lacks a right for an operation, and records the refusal.
    pub(crate) fn allow(
        &self,
        caller: &Caller,
        operation: &str,
        access: &Access<'_>,
    ) -> Result<(), v1::Error> {
        let Some(denial) = self.denial(caller, access)? else { return Ok(()) };
        self.metrics.permission_denials.inc();
        self.replica.read(|table| self.audit.denied(caller, operation, &denial, table));
        Err(denied(&denial))
    }

    /// Waits until the credential of a caller is no longer valid, and returns the error for it.
    pub(crate) async fn revoked(&self, authenticated: &Authenticated) -> v1::Error {
        self.access_lost(authenticated, "", &Access::Anyone).await
    }

    /// Waits until a caller may no longer continue a long operation, such as a watch, and returns the error for it. This
    /// happens when it loses the right or its credential, or when the key that issued its access token is removed.
    pub(crate) async fn access_lost(
        &self,
        authenticated: &Authenticated,
        operation: &str,
        access: &Access<'_>,
    ) -> v1::Error {
        let (mut principals, mut keys) = (self.access_changes.subscribe(), self.keyring.changes());
        loop {
            let is_trusted = |id: &String| self.keyring.key().is_some_and(|key| key.has_key(id));
            if !authenticated.key_id.as_ref().is_none_or(is_trusted) {
                return unauthenticated();
            }
            if let Err(error) = self.allow(&authenticated.caller, operation, access) {
                return error;
            }
            tokio::select! {
                biased;
                _ = principals.changed() => {}
                Ok(()) = keys.changed() => {}
            }
        }
    }
}
