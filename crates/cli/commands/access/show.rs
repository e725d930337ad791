//! Prints principals, their rights and their limits.

use anyhow::Context;
use palisade_core::access::{Denial, Target};
use palisade_core::ids::{LockName, LockPrefix, Principal};
use palisade_core::rights::{Right, Rights, Verb};
use palisade_proto::{convert, v1};
use serde_json::json;

use super::Access;
use crate::display::view;
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::table;

impl Access<'_> {
    pub(super) async fn list(&self) -> Result<Exit, Failure> {
        let list = v1::ListPrincipalsResponse { principals: self.client.principals().await?, more: false };
        let header = ["PRINCIPAL", "PERMISSIONS", "SESSIONS", "LOCKS", "BYTES", "LAST SEEN", "CREDENTIAL"];
        self.output.print(|_| table(&header, list.principals.iter().map(row)), &list)?;
        Ok(Exit::OK)
    }

    pub(super) async fn show_rights(&self, principal: &Principal) -> Result<Exit, Failure> {
        let found = self.find(principal).await?;
        self.output.print(|_| sentence(principal, &found.rights), &found)?;
        Ok(Exit::OK)
    }

    pub(super) async fn show_limits(&self, principal: &Principal) -> Result<Exit, Failure> {
        let found = self.find(principal).await?;
        let [sessions, locks, bytes] = usage_columns(found.limits);
        self.output.print(
            |_| format!("{principal} may use {sessions} sessions, {locks} locks and {bytes} bytes"),
            &found,
        )?;
        Ok(Exit::OK)
    }

    /// `palisade access why`: prints whether the principal may use the verb on the lock, or on all locks if `lock` is `None`.
    pub(super) async fn why(
        &self,
        principal: &Principal,
        verb: Verb,
        lock: Option<&LockName>,
    ) -> Result<Exit, Failure> {
        let found = self.find(principal).await?;
        let rights: Rights = found.rights.iter().filter_map(|right| right.parse().ok()).collect();
        let (right, target) = match lock {
            _ if verb == Verb::Admin => (rights.for_all(verb, ""), Target::Cluster),
            Some(lock) => (rights.for_lock(verb, lock.as_str()), Target::Lock(lock.clone())),
            None => {
                (rights.for_all(verb, ""), Target::Prefix(LockPrefix::new("").context("the empty prefix")?))
            }
        };
        let right = right.filter(|_| !found.revoked).map(Right::to_string);
        let text = match &right {
            Some(right) => format!("yes: {principal} has the permission '{right}'"),
            None if found.revoked => format!("no: {principal} is revoked"),
            None => {
                let denial = Denial { principal: principal.clone(), verb, target, rights };
                format!("no: {}", convert::access::denied(&denial).message)
            }
        };
        let to_json = || json!({ "allowed": right.is_some(), "right": right, "revoked": found.revoked });
        self.output.report("palisade.access-why/1", |_| text, to_json)?;
        Ok(if right.is_some() { Exit::OK } else { Exit::NO })
    }
}

/// Returns the rights as a sentence, for example `worker may acquire orders/*`.
pub(super) fn sentence(principal: &Principal, rights: &[String]) -> String {
    match rights {
        [] => format!("{principal} has no permissions"),
        _ if rights.contains(&Right::ADMIN.to_string()) => format!("{principal} is an admin"),
        _ => format!("{principal} may {}", rights.join(", ")),
    }
}

fn usage_columns(usage: Option<v1::Usage>) -> [String; 3] {
    let v1::Usage { sessions, locks, bytes } = usage.unwrap_or_default();
    [sessions, locks, bytes].map(|number| number.unwrap_or_default().to_string())
}

fn row(principal: &v1::Principal) -> [String; 7] {
    let [sessions, locks, bytes] = usage_columns(principal.usage);
    let seen =
        principal.last_seen_ago_ms.map_or_else(|| "–".to_owned(), |ago| format!("{} ago", view::millis(ago)));
    let mut credentials: Vec<_> =
        principal.key_ids.iter().map(|id| format!("access token of key {id}")).collect();
    credentials.extend(principal.certificate.then(|| "certificate".to_owned()));
    credentials.extend(principal.revoked.then(|| "revoked".to_owned()));
    [
        principal.name.clone(),
        principal.rights.join("\n"),
        sessions,
        locks,
        bytes,
        seen,
        credentials.join("\n"),
    ]
}
