//! Writes the audit log: a line for each command of a client except keepalives, for the effects of log entries (such as
//! grants), and for each refusal (docs/reference/audit-log.md).
//!
//! Lines are `tracing` events with the target `audit`, which the program prints as JSON. Every node writes the lines of all
//! log entries. A request that never reaches the log appears only at the node that refused it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use palisade_core::access::{Caller, Denial, Target};
use palisade_core::command::{BackupItem, Command, Envelope, ItemValue};
use palisade_core::event::{ClusterEvent, Event, LockEvent, SessionEvent};
use palisade_core::ids::{AcquisitionId, LockName, Principal};
use palisade_core::reply::{Applied, Refusal, Reply, RestoreResult};
use palisade_core::rights::Verb;
use palisade_core::table::LockTable;
use palisade_proto::convert::{self, ErrorName};
use parking_lot::Mutex;
use tracing::field::display;

/// Maximum number of refusals that are logged for one principal in one second. Without a limit, a caller could fill the disk.
const REFUSALS_PER_SECOND: u64 = 10;

#[derive(Default)]
pub(crate) struct Audit {
    /// The refusals of each principal in this second. `None` stands for all callers whose credential is missing or could not be
    /// verified.
    refusals: Mutex<BTreeMap<Option<Principal>, u64>>,
}

/// A request of a client, as the audit log describes it.
struct Line<'a> {
    caller: &'a Caller,
    operation: &'a str,
    /// The verb and the target for which the request needs a right. `None` if it needs none.
    need: Option<(Verb, Target)>,
    /// `None` if the request was refused before it became a command.
    command: Option<&'a Command>,
    /// The name of the error. `None` if the request was accepted.
    error: Option<&'a str>,
}

fn is_enabled() -> bool {
    tracing::enabled!(target: "audit", tracing::Level::INFO)
}

impl Audit {
    /// Writes the lines of the entry that the table has just applied.
    pub(crate) fn applied(&self, envelope: &Envelope, applied: &Applied, table: &LockTable) {
        if !is_enabled() {
            return;
        }
        let index = index_of(table);
        match (&envelope.caller, &envelope.command) {
            (_, Command::RecordKeepalives(_)) => {}
            (Some(caller), command) => self.command(caller, command, &applied.reply, table),
            // Without a caller, this command comes from the leader itself, which ends the overlap of a renewed credential.
            (None, Command::ChangeAccess(change)) => {
                tracing::info!(target: "audit", index, principal = %change.principal, "overlap ended");
            }
            (None, _) => {}
        }
        if let (Command::Restore(restore), Reply::Restored(results)) = (&envelope.command, &applied.reply) {
            let restored =
                restore.items.iter().zip(results).filter(|(_, result)| **result == RestoreResult::Restored);
            restored.for_each(|(item, _)| write_restored(index, item));
        }
        // One acquisition can hold 10,000 slots of a semaphore. So consecutive `HoldEnded` events of the same acquisition and
        // lock share one line. `DelayStarted` events have no line, and are removed so that they don't split such a group.
        let events: Vec<_> = applied
            .events
            .iter()
            .filter(|event| !matches!(event, Event::Lock(LockEvent::DelayStarted { .. })))
            .collect();
        for group in events.chunk_by(|a, b| ended_hold(a).is_some() && ended_hold(a) == ended_hold(b)) {
            write_event(index, group[0], group.len());
        }
    }

    /// Writes the lines for a command of a client that the table has accepted or refused.
    fn command(&self, caller: &Caller, command: &Command, reply: &Reply, table: &LockTable) {
        let operation = command.name();
        let write = |need, error: Option<&str>| {
            Line { caller, operation, need, command: Some(command), error }.write(table)
        };
        let mut needs = command.needs();
        match reply {
            Reply::Refused(Refusal::Denied(denial)) => self.denied(caller, operation, denial, table),
            Reply::Refused(refusal) => {
                if self.count_refusal(Some(&caller.principal)) {
                    let error = convert::refusal::refusal(refusal);
                    write(needs.next(), Some(&error.name));
                }
            }
            _ => {
                // A command that needs no right has one line. An acquire request has one for each lock.
                write(needs.next(), None);
                needs.for_each(|need| write(Some(need), None));
            }
        }
    }

    /// Records a request that was refused because the caller lacks a right.
    pub(crate) fn denied(&self, caller: &Caller, operation: &str, denial: &Denial, table: &LockTable) {
        if self.count_refusal(Some(&caller.principal)) {
            let (need, error) =
                (Some((denial.verb, denial.target.clone())), Some(ErrorName::PermissionDenied.as_str()));
            Line { caller, operation, need, command: None, error }.write(table);
        }
    }

    /// Records a request to remove nodes or move the leader. The log doesn't record the caller of such a request, so only the
    /// leader writes this line.
    pub(crate) fn node_change(&self, caller: &Caller, operation: &str, change: &str) {
        let address = caller.address.map(display);
        tracing::info!(target: "audit", principal = %caller.principal, address, operation, change, "requested");
    }

    /// Records a failed authentication. `principal` is known only if the credential is genuine, for example a revoked access
    /// token.
    pub(crate) fn unauthenticated(
        &self,
        principal: Option<&Principal>,
        address: Option<IpAddr>,
        reason: &str,
    ) {
        if self.count_refusal(principal) {
            let (principal, address) = (principal.map(display), address.map(display));
            let error = ErrorName::Unauthenticated.as_str();
            tracing::info!(target: "audit", principal, address, error, reason, "refused");
        }
    }

    /// Counts a refusal, and returns whether to write it.
    fn count_refusal(&self, principal: Option<&Principal>) -> bool {
        if !is_enabled() {
            return false;
        }
        let mut refusals = self.refusals.lock();
        let count = refusals.entry(principal.cloned()).or_default();
        *count += 1;
        *count <= REFUSALS_PER_SECOND
    }

    /// Resets the counts of refusals every second, and logs how many refusals were omitted.
    pub(crate) async fn run(&self) {
        while is_enabled() {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let refusals = std::mem::take(&mut *self.refusals.lock());
            for (principal, count) in refusals.into_iter().filter(|(_, count)| *count > REFUSALS_PER_SECOND) {
                let (principal, count) = (principal.map(display), count - REFUSALS_PER_SECOND);
                tracing::info!(target: "audit", principal, count, "refusals omitted");
            }
        }
    }
}

impl Line<'_> {
    fn write(self, table: &LockTable) {
        let Self { caller, operation, need, command, error } = self;
        let rights = table.rights_of(caller);
        let right = need.as_ref().and_then(|(verb, target)| table.right_for(rights?, *verb, target));
        let (verb, target) = need.unzip();
        let mut lock = command.and_then(Command::own_lock).map(ToString::to_string);
        let mut session = command.and_then(Command::session);
        match target {
            Some(Target::Lock(name)) => lock = Some(name.to_string()),
            Some(Target::Prefix(prefix)) => lock = Some(format!("{prefix}*")),
            Some(Target::Session(id)) => session = Some(id),
            Some(Target::NewSession | Target::Cluster) | None => {}
        }
        tracing::info!(
            target: "audit",
            index = index_of(table),
            principal = %caller.principal,
            address = caller.address.map(display),
            operation,
            verb = verb.map(Verb::word),
            lock,
            session = session.map(|session| session.0),
            right = right.map(display),
            change = command.and_then(describe_change),
            error,
            "{}",
            if error.is_some() { "refused" } else { "accepted" }
        );
    }
}

/// Returns the new values in an admin's command.
fn describe_change(command: &Command) -> Option<String> {
    match command {
        Command::ChangeAccess(change) => Some(change.to_string()),
        Command::SetDelayRule(set) => serde_json::to_string(set).ok(),
        Command::SetLimits(set) => serde_json::to_string(set).ok(),
        _ => None,
    }
}

fn write_restored(index: u64, item: &BackupItem) {
    // The text of a checkpoint belongs to the application, and must stay out of logs.
    let is_public = !matches!(item.value, ItemValue::Checkpoint(..) | ItemValue::Job(..));
    let change = is_public.then(|| convert::backup::Line::from(item.clone()).to_json());
    tracing::info!(target: "audit", index, item = %item.name(), change, "restored");
}

fn ended_hold(event: &Event) -> Option<(AcquisitionId, &LockName)> {
    let Event::Lock(LockEvent::HoldEnded { acquisition, lock, .. }) = event else { return None };
    Some((*acquisition, lock))
}

/// Returns the index of the last applied entry as clients see it, with the token base added.
fn index_of(table: &LockTable) -> u64 {
    table.header().token_base.at(table.header().applied)
}

/// Writes the lines for an event, which is one effect of a log entry. Lines about a hold have its token, so that they can be
/// compared with the log of a resource. For `HoldEnded`, `slots` is the number of slots that the line covers.
fn write_event(index: u64, event: &Event, slots: usize) {
    match event {
        Event::Lock(LockEvent::Granted { grant, waited }) => {
            for parts in grant.parts.chunk_by(|a, b| a.lock == b.lock) {
                let part = &parts[0];
                tracing::info!(
                    target: "audit",
                    index,
                    token = part.token.get(),
                    lock = %part.lock,
                    slot = part.slot.0,
                    slots = parts.len(),
                    acquisition = %grant.acquisition,
                    waited,
                    "granted"
                );
            }
        }
        Event::Lock(LockEvent::HoldEnded { acquisition, lock, slot, token, ended }) => {
            let how = ended.words();
            tracing::info!(target: "audit", index, token = token.get(), %lock, slot = slot.0, slots, %acquisition, how, "ended");
        }
        Event::Session(SessionEvent::Ended { session, ended }) => {
            let how = ended.words();
            tracing::info!(target: "audit", index, session = session.0, how, "session ended");
        }
        Event::Session(SessionEvent::Opened { session, client, .. }) => {
            tracing::info!(target: "audit", index, session = session.0, %client, "session opened");
        }
        Event::Cluster(ClusterEvent::LeaderReady { node, term, .. }) => {
            tracing::info!(target: "audit", index, node_id = node.0, term = term.0, "leader ready");
        }
        Event::Lock(LockEvent::Broken { lock, slot, token, by }) => {
            tracing::info!(target: "audit", index, token = token.get(), %lock, slot = slot.0, %by, "broken");
        }
        Event::Lock(LockEvent::CapacitySet { lock, capacity }) => {
            tracing::info!(target: "audit", index, %lock, capacity, "capacity set");
        }
        Event::Lock(LockEvent::FloorConfirmed { lock, slot, resource }) => {
            tracing::info!(target: "audit", index, %lock, slot = slot.0, %resource, "floor confirmed");
        }
        Event::Cluster(ClusterEvent::VersionSet { version }) => {
            tracing::info!(target: "audit", index, version = version.0, "cluster version set");
        }
        Event::Lock(
            LockEvent::Queued { .. }
            | LockEvent::WaitEnded { .. }
            | LockEvent::DelayStarted { .. }
            | LockEvent::DelayEnded { .. }
            | LockEvent::MetadataSet { .. },
        )
        | Event::Session(
            SessionEvent::Contended { .. }
            | SessionEvent::Refused { .. }
            | SessionEvent::KeepaliveRecorded { .. }
            | SessionEvent::ProgressReported { .. }
            | SessionEvent::DeadlockSearchAborted { .. },
        )
        | Event::Cluster(ClusterEvent::Bootstrapped | ClusterEvent::AccessChanged | ClusterEvent::Ticked) => {
        }
    }
}
