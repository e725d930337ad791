//! Applies committed entries to the lock table, and reports the results.
//!
//! openraft calls `StateMachine::apply` with the committed entries in log order, on the leader and on the followers
//! alike. The task that does this is called the *apply loop*. For each command, it:
//!
//! 1. applies the command to the table,
//! 2. calls the `Observer`, which is the server's callback for all commands,
//! 3. calls the `Sink`, which is the callback of one proposal, if this node has proposed the command.
//!
//! This module also builds snapshots of the table, and installs those that the leader sends.

use std::io::{self, Write};
use std::sync::Arc;

use futures_util::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use palisade_core::ids::RaftIndex;
use palisade_core::reply::EntryMeta;
use palisade_core::table::LockTable;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::codec::DecodeError;
use crate::codec::log::decode_command;
use crate::codec::snapshot::{decode_snapshot, write_snapshot};
use crate::error::OpenError;
use crate::network::credentials::Credentials;
use crate::replica::{Committed, Observer};
use crate::run_in_background::run_in_background;
use crate::snapshot_data::SnapshotData;
use crate::snapshot_repair::WatchedSnapshots;
use crate::snapshot_store::SnapshotStore;
use crate::types::{ApplyResult, EncodedCommand, LogId, Snapshot, SnapshotMeta, StoredMembership, Types};
use crate::version::TooOld;

/// openraft with this state machine.
pub(crate) type Raft = openraft::Raft<Types, StateMachine>;

/// The state that the apply loop shares with [`Replica`](crate::Replica).
pub(crate) struct Shared {
    pub(crate) table: Mutex<LockTable>,
    /// The index of the last applied entry, or 0. Updated after each batch of entries.
    pub(crate) applied: watch::Sender<u64>,
    /// Set when an entry or a snapshot has a cluster version that this program doesn't support. This is a separate
    /// channel, because an error that passes through openraft keeps only its text and loses its type.
    pub(crate) too_old: watch::Sender<Option<TooOld>>,
    pub(crate) snapshots: Arc<WatchedSnapshots>,
}

impl Shared {
    /// Makes the replica fail with `TooOld`, if `error` says that the data has an unsupported cluster version.
    pub(crate) fn fail_if_too_old(&self, error: &DecodeError) {
        if let Some(too_old) = error.too_old() {
            self.too_old.send_replace(Some(too_old));
        }
    }
}

pub(crate) struct StateMachine {
    shared: Arc<Shared>,
    /// The mutex is never locked, only accessed with `get_mut`. It exists because openraft requires a `Sync` state
    /// machine, and an observer doesn't have to be `Sync`.
    observer: Mutex<Box<dyn Observer>>,
    store: Arc<WatchedSnapshots>,
    credentials: Arc<Credentials>,
    applied: Option<LogId>,
    membership: StoredMembership,
    /// Describes the newest snapshot in `store`. A `SnapshotBuilder` updates it when it has saved a new one.
    newest_snapshot: Arc<Mutex<Option<SnapshotMeta>>>,
}

impl StateMachine {
    /// Reads the newest snapshot. If there is none, the table is empty.
    pub(crate) async fn open(
        store: Arc<dyn SnapshotStore>,
        mut observer: Box<dyn Observer>,
        credentials: Arc<Credentials>,
    ) -> Result<(Self, Arc<Shared>), OpenError> {
        let store = WatchedSnapshots::new(store);
        let (path, reader) = (store.path(), store.clone());
        let found = run_in_background(store.blocks(), move || {
            let Some(bytes) = reader.newest()? else { return Ok(None) };
            decode_snapshot(&bytes).map(Some).map_err(|source| {
                source.too_old().map_or_else(|| OpenError::decode(reader.path(), source), OpenError::TooOld)
            })
        });
        let found = found.await.map_err(|source| OpenError::io(path, source))?;
        let (meta, table) = found?.unwrap_or_default();
        if meta.last_log_id.is_some() {
            observer.installed(&table);
        }
        credentials.record(&table, &meta.last_membership);
        let (applied, _) = watch::channel(meta.last_log_id.map_or(0, |id| id.index));
        let shared = Arc::new(Shared {
            table: Mutex::new(table),
            applied,
            too_old: watch::Sender::new(None),
            snapshots: store.clone(),
        });
        let machine = Self {
            shared: shared.clone(),
            observer: Mutex::new(observer),
            store,
            credentials,
            applied: meta.last_log_id,
            newest_snapshot: Arc::new(Mutex::new(meta.last_log_id.is_some().then(|| meta.clone()))),
            membership: meta.last_membership,
        };
        Ok((machine, shared))
    }

    /// Returns the last applied entry. After `open`, this is the last one that the snapshot covers.
    pub(crate) fn applied(&self) -> Option<LogId> {
        self.applied
    }

    /// Fails if this program can't decode the command. openraft then stops, because the node can't skip a command that
    /// others apply.
    fn apply_command(&mut self, index: u64, command: &EncodedCommand) -> io::Result<Committed> {
        let envelope = decode_command(&command.bytes)
            .inspect_err(|why| self.shared.fail_if_too_old(why))
            .map_err(io::Error::other)?;
        let mut table = self.shared.table.lock();
        let applied = table.apply_entry(RaftIndex(index), &envelope);
        let index = table.header().applied;
        let at = EntryMeta { index, wall: envelope.wall, node: envelope.node };
        self.observer.get_mut().applied(at, &envelope, &applied, &table);
        if envelope.command.as_bootstrap().is_some() {
            self.credentials.record(&table, &self.membership);
        }
        Ok(Committed { index, reply: applied.reply, renewed: applied.renewed })
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let committed = match &entry.payload {
                EntryPayload::Blank => None,
                EntryPayload::Normal(command) => Some(self.apply_command(entry.log_id.index, command)?),
                EntryPayload::Membership(members) => {
                    self.membership = StoredMembership::new(Some(entry.log_id), members.clone());
                    self.credentials.record(&self.shared.table.lock(), &self.membership);
                    None
                }
            };
            self.applied = Some(entry.log_id);
            if let Some(responder) = responder {
                responder.send(ApplyResult { committed });
            }
        }
        self.shared.applied.send_replace(self.applied.map_or(0, |id| id.index));
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let meta = SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() };
        let (store, newest) = (self.store.clone(), self.newest_snapshot.clone());
        SnapshotBuilder { meta, table: Some(self.shared.table.lock().clone()), store, newest }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotData) -> io::Result<()> {
        let snapshot = snapshot.bytes().await?;
        let bytes = snapshot.clone();
        let decoded = run_in_background(self.store.blocks(), move || decode_snapshot(&bytes));
        let (found, table) = decoded.await?.map_err(io::Error::other)?;
        if found != *meta {
            return Err(io::Error::other("the snapshot covers other entries than its sender announced"));
        }
        self.store
            .save_patiently(index_of(&found), move |to: &mut dyn Write| to.write_all(&snapshot))
            .await?;
        self.credentials.record(&table, &found.last_membership);
        *self.newest_snapshot.lock() = Some(found.clone());
        self.applied = found.last_log_id;
        self.membership = found.last_membership;
        let old_table = {
            let mut current = self.shared.table.lock();
            let old_table = std::mem::replace(&mut *current, table);
            self.observer.get_mut().installed(&current);
            old_table
        };
        // Freeing a large table takes long, so do it on another thread.
        run_in_background(self.store.blocks(), move || drop(old_table)).await?;
        self.shared.applied.send_replace(self.applied.map_or(0, |id| id.index));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let Some(meta) = self.newest_snapshot.lock().clone() else { return Ok(None) };
        let snapshot = SnapshotData::in_store(self.store.clone(), index_of(&meta));
        Ok(Some(Snapshot { meta, snapshot }))
    }
}

/// Writes a snapshot from a copy-on-write view of the table, while more entries are applied.
pub(crate) struct SnapshotBuilder {
    meta: SnapshotMeta,
    /// `None` after `build_snapshot` has taken it.
    table: Option<LockTable>,
    store: Arc<WatchedSnapshots>,
    newest: Arc<Mutex<Option<SnapshotMeta>>>,
}

impl RaftSnapshotBuilder<Types> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let (meta, written) = (self.meta.clone(), self.meta.clone());
        let table = self.table.take().ok_or_else(|| io::Error::other("this builder was used before"))?;
        let write = move |to: &mut dyn Write| write_snapshot(&written, &table, to);
        self.store.save_patiently(index_of(&meta), write).await?;
        let mut newest = self.newest.lock();
        // A snapshot that the leader sent meanwhile can be newer.
        if newest.as_ref().is_none_or(|newest| newest.last_log_id < meta.last_log_id) {
            *newest = Some(meta.clone());
        }
        let snapshot = SnapshotData::in_store(self.store.clone(), index_of(&meta));
        Ok(Snapshot { meta, snapshot })
    }
}

/// Returns the last entry that a snapshot covers, or 0 if there is none.
fn index_of(meta: &SnapshotMeta) -> u64 {
    meta.last_log_id.map_or(0, |id| id.index)
}
