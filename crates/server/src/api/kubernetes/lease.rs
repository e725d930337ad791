//! Shows a lock as a Lease.
//!
//! Unless the lock is free, `renewTime` is the current time. So candidates never decide that a lease has expired; only the cluster does.

use palisade_core::ids::WallTime;
use palisade_proto::convert::common;
use palisade_proto::v1;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Status;

pub(super) const GROUP: &str = "coordination.k8s.io";
pub(super) const VERSION: &str = "coordination.k8s.io/v1";
const PREFIX: &str = "kube/";
/// The duration that a Lease shows if its holder didn't use this API. It is Kubernetes' usual one.
const SECONDS_DEFAULT: u32 = 15;

#[derive(Clone)]
pub(in crate::api) struct LeaseName {
    pub(super) namespace: String,
    pub(super) name: String,
}

impl LeaseName {
    pub(super) fn new(namespace: &str, name: &str) -> Result<Self, Status> {
        check_name("the namespace", namespace, 63)?;
        check_name("the name", name, 253)?;
        Ok(Self { namespace: namespace.to_owned(), name: name.to_owned() })
    }

    pub(in crate::api) fn lock(&self) -> String {
        format!("{PREFIX}{}/{}", self.namespace, self.name)
    }
}

/// Returns the prefix of the locks of one namespace, or of all.
pub(super) fn prefix(namespace: Option<&str>) -> Result<String, Status> {
    let Some(namespace) = namespace else { return Ok(PREFIX.to_owned()) };
    check_name("the namespace", namespace, 63).map(|()| format!("{PREFIX}{namespace}/"))
}

/// Without slashes in names, each Lease has its own lock, and the rights for a namespace cover no other one.
fn check_name(what: &str, text: &str, max: usize) -> Result<(), Status> {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_valid = text.len() <= max
        && text.starts_with(is_plain)
        && text.ends_with(is_plain)
        && text.chars().all(|c| is_plain(c) || c == '-' || c == '.');
    let rule = "lowercase letters, digits, '-' and '.', with a letter or digit at both ends";
    is_valid.then_some(()).ok_or_else(|| Status::invalid(format!("{what} must have 1 to {max} {rule}")))
}

/// The metadata of a holder that uses this API. Any node can renew its session with it. The key needn't be secret, because only the
/// principal that has opened a session can use it.
#[derive(Clone, Deserialize, Serialize)]
pub(super) struct Notes {
    pub(super) key: String,
    pub(super) seconds: u32,
    /// The process and the connection that have acquired the Lease, as far as they are known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) process: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) connection: Option<u64>,
}

pub(super) enum State {
    /// `notes` is `None` if the holder uses another API.
    Held {
        identity: String,
        notes: Option<Notes>,
    },
    InLockDelay {
        seconds: u32,
    },
    Free,
}

pub(super) struct Lease {
    pub(super) name: LeaseName,
    pub(super) state: State,
    /// The token, or the log entry that began the lock-delay or ended the last hold.
    pub(super) version: u64,
    /// When the lock got its state.
    pub(super) since_us: u64,
    pub(super) now_us: u64,
}

impl Lease {
    /// Returns `None` if the cluster knows nothing about the lock, or if its name isn't that of a Lease.
    pub(super) fn of(lock: &v1::Lock, now_us: u64) -> Option<Self> {
        let (namespace, name) = lock.name.strip_prefix(PREFIX)?.split_once('/')?;
        let name = LeaseName::new(namespace, name).ok()?;
        let holder = lock.slots.iter().find_map(|slot| slot.held.as_ref()?.holders.first());
        let delay = lock.slots.iter().find_map(|slot| slot.lock_delay.as_ref());
        let (state, version, since_us) = if let Some(holder) = holder {
            // Candidates would take an empty identity for a free Lease.
            let identity =
                if holder.client.is_empty() { "palisade-client" } else { &holder.client }.to_owned();
            let notes = serde_json::from_str(&holder.metadata).ok();
            (State::Held { identity, notes }, holder.token, holder.granted_at_us)
        } else if let Some(delay) = delay {
            let seconds = u32::try_from(delay.delay_ms / 1_000).unwrap_or(0).max(SECONDS_DEFAULT);
            let since_us = lock.previous.as_ref().map_or(now_us, |previous| previous.ended_at_us);
            (State::InLockDelay { seconds }, delay.begin_index, since_us)
        } else {
            let previous = lock.previous.as_ref()?;
            (State::Free, previous.end_index, previous.ended_at_us)
        };
        Some(Self { name, state, version, since_us, now_us })
    }

    pub(super) fn token(&self) -> Option<u64> {
        matches!(self.state, State::Held { .. }).then_some(self.version)
    }

    pub(super) fn notes(&self) -> Option<&Notes> {
        match &self.state {
            State::Held { notes, .. } => notes.as_ref(),
            State::InLockDelay { .. } | State::Free => None,
        }
    }

    pub(super) fn identity(&self) -> &str {
        match &self.state {
            State::Held { identity, .. } => identity,
            State::InLockDelay { .. } => "palisade-lock-delay",
            State::Free => "",
        }
    }

    pub(super) fn to_json(&self) -> Value {
        let (seconds, renewed_us) = match &self.state {
            State::Held { notes, .. } => {
                (notes.as_ref().map_or(SECONDS_DEFAULT, |it| it.seconds), self.now_us)
            }
            State::InLockDelay { seconds } => (*seconds, self.now_us),
            State::Free => (1, self.since_us),
        };
        let mut spec = json!({
            "leaseDurationSeconds": seconds.clamp(1, i32::MAX as u32),
            "acquireTime": timestamp(self.since_us),
            "renewTime": timestamp(renewed_us),
            "leaseTransitions": 0,
        });
        if !self.identity().is_empty() {
            spec["holderIdentity"] = self.identity().into();
        }
        json!({ "apiVersion": VERSION, "kind": "Lease", "metadata": self.metadata(), "spec": spec })
    }

    /// Like `to_json`, but a free Lease has an empty holder instead of none.
    pub(super) fn to_json_with_holder(&self) -> Value {
        let mut document = self.to_json();
        document["spec"]["holderIdentity"] = self.identity().into();
        document
    }

    fn metadata(&self) -> Value {
        json!({
            "name": self.name.name,
            "namespace": self.name.namespace,
            "resourceVersion": self.version.to_string(),
            "creationTimestamp": timestamp(self.since_us),
        })
    }
}

fn timestamp(microseconds: u64) -> String {
    format!("{:.6}", common::timestamp(WallTime(microseconds)))
}

/// Returns the table that `kubectl get` prints.
pub(super) fn table(leases: &[Lease], metadata: &Value) -> Value {
    let column = |name, format| json!({ "name": name, "type": "string", "format": format, "description": "", "priority": 0 });
    let row = |lease: &Lease| {
        let age = match lease.now_us.saturating_sub(lease.since_us) / 1_000_000 {
            seconds @ ..120 => format!("{seconds}s"),
            seconds @ 120..7_200 => format!("{}m", seconds / 60),
            seconds @ 7_200..172_800 => format!("{}h", seconds / 3_600),
            seconds => format!("{}d", seconds / 86_400),
        };
        let object = json!({ "apiVersion": "meta.k8s.io/v1", "kind": "PartialObjectMetadata", "metadata": lease.metadata() });
        json!({ "cells": [lease.name.name, lease.identity(), age], "object": object })
    };
    json!({
        "apiVersion": "meta.k8s.io/v1",
        "kind": "Table",
        "metadata": metadata,
        "columnDefinitions": [column("Name", "name"), column("Holder", ""), column("Age", "")],
        "rows": leases.iter().map(row).collect::<Vec<_>>(),
    })
}
