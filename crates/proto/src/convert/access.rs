//! Converts the requests that manage principals to log commands, and builds the errors for callers that aren't
//! authenticated or lack a right (docs/secure/access.md).

use palisade_core::access::{Account, Denial, Target};
use palisade_core::command::{AccessChange, ChangeAccess, Command, NewCredential, NewLimits};
use palisade_core::ids::{KeyId, Millis, Principal};
use palisade_core::limits::RIGHTS_MAX;
use palisade_core::rights::{Right, Rights};
use palisade_core::table::LockTable;
use palisade_core::usage::Usage;

use super::{BadArgument, ErrorName, admin};
use crate::v1;

/// The characters of a new principal's name, besides letters and digits. They are safe in HTTP headers and in shells.
const PUNCTUATION: &str = "-_.:/@%+=";
/// An error lists rights up to about this many bytes, because gRPC sends errors in headers, which are small.
const LISTED_RIGHTS_BYTES: usize = 400;

/// Converts a request to add a principal. `key` is the ID of the cluster key that issues its access token, or `None` if
/// the principal uses a client certificate.
pub fn add(message: &v1::AddPrincipalRequest, key: Option<KeyId>) -> Result<ChangeAccess, BadArgument> {
    let principal = Principal::new(&message.principal)?;
    check_name(&principal)?;
    let credential = credential(&principal, key, message.request_id)?;
    Ok(ChangeAccess { principal, change: AccessChange::Add { credential, rights: rights(&message.rights)? } })
}

pub(super) fn check_name(principal: &Principal) -> Result<(), BadArgument> {
    let name = principal.as_str();
    if name.starts_with('-') || !name.chars().all(|c| c.is_ascii_alphanumeric() || PUNCTUATION.contains(c)) {
        let text = format!(
            "the principal {name:?} must have only letters, digits and {PUNCTUATION}, and no leading -"
        );
        return Err(BadArgument::new(text));
    }
    Ok(())
}

/// Converts a request to replace a principal's credential. `key` is as in [`add`].
pub fn renew(message: &v1::RenewPrincipalRequest, key: Option<KeyId>) -> Result<ChangeAccess, BadArgument> {
    let principal = Principal::new(&message.principal)?;
    let credential = credential(&principal, key, message.request_id)?;
    Ok(ChangeAccess {
        principal,
        change: AccessChange::Renew { credential, overlap: Millis(message.overlap_ms) },
    })
}

/// Describes a new credential. Without `key` it is a client certificate, so the principal's name must look like a URI.
pub(super) fn credential(
    principal: &Principal,
    key: Option<KeyId>,
    request_id: u64,
) -> Result<NewCredential, BadArgument> {
    if key.is_none() && !principal.as_str().contains(':') {
        return Err(BadArgument::new(format!(
            "the principal of a certificate must be a URI like spiffe://example.org/worker, but is {principal}"
        )));
    }
    Ok(NewCredential { key, request_id })
}

pub fn change(message: &v1::ChangePrincipalRequest) -> Result<Command, BadArgument> {
    let v1::Usage { sessions, locks, bytes } = message.limits.unwrap_or_default();
    let (allow, disallow) = (rights(&message.allow)?, rights(&message.disallow)?);
    command(
        &message.principal,
        AccessChange::Update { allow, disallow, limits: NewLimits { sessions, locks, bytes } },
    )
}

pub fn revoke(message: &v1::RevokePrincipalRequest) -> Result<Command, BadArgument> {
    let revoke = AccessChange::Revoke { end_sessions: message.end_sessions };
    command(&message.principal, if message.remove { AccessChange::Remove } else { revoke })
}

pub fn end_sessions(message: &v1::EndSessionsRequest) -> Result<Command, BadArgument> {
    let lock_delay = admin::lock_delay(message.lock_delay_ms)?;
    command(&message.principal, AccessChange::EndSessions { lock_delay })
}

fn command(principal: &str, change: AccessChange) -> Result<Command, BadArgument> {
    Ok(Command::ChangeAccess(ChangeAccess { principal: Principal::new(principal)?, change }))
}

pub(super) fn rights(texts: &[String]) -> Result<Vec<Right>, BadArgument> {
    if texts.len() > RIGHTS_MAX {
        let text =
            format!("a principal has at most {RIGHTS_MAX} permissions, but the request has {}", texts.len());
        return Err(BadArgument::out_of_range(text, RIGHTS_MAX as u64));
    }
    texts
        .iter()
        .map(|text| text.parse().map_err(|why| BadArgument::new(format!("invalid permission: {why}"))))
        .collect()
}

/// Describes a principal. `last_seen_ago_ms` stays empty, because it isn't in the lock table. The leader fills it in.
pub fn principal(table: &LockTable, name: &Principal, account: &Account) -> v1::Principal {
    let usage = |Usage { sessions, locks, bytes }| v1::Usage {
        sessions: Some(sessions),
        locks: Some(locks),
        bytes: Some(bytes),
    };
    v1::Principal {
        name: name.to_string(),
        rights: account.rights.iter().map(Right::to_string).collect(),
        key_ids: account.credentials().filter_map(|valid| valid.key.as_ref()).map(KeyId::to_string).collect(),
        certificate: account.credentials().any(|valid| valid.key.is_none()),
        revoked: account.credential.is_none(),
        overlap_until_us: overlap_until_us(account),
        usage: Some(usage(table.usage_of(name))),
        limits: table.limits_of(name).map(usage),
        last_seen_ago_ms: None,
    }
}

/// Returns until when the previous credential is expected to stay valid after a renewal, in microseconds since 1970.
/// Returns 0 if there is no such credential.
pub(super) fn overlap_until_us(account: &Account) -> u64 {
    account
        .overlap
        .as_ref()
        .map_or(0, |overlap| overlap.began_at.0.saturating_add(overlap.length.0.saturating_mul(1_000)))
}

/// Removes the names of locks that the caller may not observe from the queue of `lock`. Each waiter lists all locks of
/// its request, so it could reveal other locks than this one.
pub fn redact(mut lock: v1::Lock, rights: &Rights) -> v1::Lock {
    for waiter in &mut lock.queue {
        waiter.locks.retain(|name| rights.may_observe(name));
    }
    lock
}

/// Returns the error for a missing, wrong or revoked credential. The text is the same in all cases, so that it doesn't
/// reveal which principals exist.
pub fn unauthenticated() -> v1::Error {
    ErrorName::Unauthenticated.error(
        "the access token or client certificate is missing, wrong or revoked; an admin can issue a context \
         with `palisade access add` or `palisade access renew`",
    )
}

/// Returns an error that says what the principal tried, what it may do, and how to allow it.
pub fn denied(denial: &Denial) -> v1::Error {
    let Denial { principal, verb, target, rights } = denial;
    // The advice is a command that an admin may paste into a shell, and it contains a lock name that the caller chose.
    // A `*` in that name would grant more locks, and a `'` could inject a shell command. So such names get no advice.
    let is_safe_to_quote = |name: &str| !name.contains(['*', '\'']);
    let (action, has_advice) = match target {
        Target::Lock(lock) => (format!("{verb} {lock}"), is_safe_to_quote(lock.as_str())),
        Target::Prefix(prefix) => (format!("{verb} {prefix}*"), is_safe_to_quote(prefix.as_str())),
        Target::Session(session) => (format!("{verb} all locks of session {session}"), false),
        Target::NewSession => (format!("{verb} any lock, so it cannot open a session"), false),
        Target::Cluster => ("manage the cluster, which needs the `admin` permission".to_owned(), false),
    };
    let mut text = format!("{principal} may not {action}; {}", describe_rights(rights));
    if has_advice && action.parse::<Right>().is_ok() {
        text += &format!("\n  An admin can allow it:  palisade access allow {principal} '{action}'");
    }
    ErrorName::PermissionDenied.error(text)
}

fn describe_rights(rights: &Rights) -> String {
    let mut all = rights.iter();
    let Some(first) = all.next() else { return "it has no permissions".to_owned() };
    let mut text = format!("it may: {first}");
    while text.len() < LISTED_RIGHTS_BYTES
        && let Some(right) = all.next()
    {
        text += &format!(", {right}");
    }
    match all.len() {
        0 => text,
        more => format!("{text}, and {more} more"),
    }
}
