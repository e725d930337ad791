//! Runs the task that sends the events of one watch to its client. Start reading at `Stream::watch`.
//!
//! The task first reads past events from the event log (`log.rs`). Then it registers a watcher, whose buffer gets new events
//! (`spread.rs`). If events are no longer in memory, it sends a snapshot (the current state of the watched locks) instead.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use palisade_core::access::Caller;
use palisade_core::ids::LockName;
use palisade_core::rights::Rights;
use palisade_core::table::LockTable;
use palisade_proto::convert::watch::{Filter, From, Position};
use palisade_proto::convert::{self, ErrorName};
use palisade_proto::v1::{self, resync::Reason};
use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::MissedTickBehavior;
use tonic::Status;

use super::Watches;
use super::frames::{Frames, Unsent};
use super::log::{EntryEvents, TooOld};
use super::spread::{BufferClosed, Item, Watcher};
use super::stream_format::{ENTRY_BYTES_MAX, StreamFormat};
use crate::error;
use crate::limits::principal_shares::{Buffered, Share};
use crate::node_state::{Authenticated, NodeState};
use crate::stream::Router;

/// Maximum number of messages that wait for the transport.
const MESSAGES_MAX: usize = 2;
/// If the client reads no message for this time, its stream ends.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// Time between two progress notifications.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);
/// A watch of locks (unlike a floor watch) ends if its node has no leader for more than this many progress notifications in
/// a row.
const WITHOUT_LEADER_MAX: u32 = 3;
/// Maximum number of log entries that are read at once.
const ENTRIES_MAX: usize = 256;
/// Once a message has this many bytes, further events or lock states go into the next message.
const MESSAGE_BYTES: usize = 16 << 10;
/// A message above this size counts against its principal's memory limit (`limits/principal_shares.rs`). Smaller ones aren't
/// counted, because only a few can wait for each watch, and the number of watches is limited.
const UNCOUNTED_BYTES_MAX: usize = 2 * MESSAGE_BYTES;

/// Number of locks that a snapshot reads before other tasks can run.
const LOCKS_WITHOUT_YIELD: usize = 1_024;

/// Opens a watch.
pub(crate) fn open<T: StreamFormat>(
    watches: &Arc<Watches>,
    state: &Arc<NodeState>,
    router: &Arc<Router>,
    authenticated: Authenticated,
    filter: Filter,
    from: From,
) -> Result<Frames<T::Message>, v1::Error> {
    let Ok(permit) = watches.streams.clone().try_acquire_owned() else {
        return Err(error::watches_full(watches.limits.streams_max));
    };
    let (out, messages) = mpsc::channel(MESSAGES_MAX);
    let end = Arc::new(OnceLock::new());
    let frames = Frames::new(messages, end.clone());
    let (state, router) = (state.clone(), router.clone());
    let (caller, rights) = (authenticated.caller.clone(), state.rights_of(&authenticated.caller));
    let stream = Stream::<T> {
        share: state.shares.of(Some(&caller.principal)),
        watches: watches.clone(),
        state,
        router,
        caller,
        rights,
        filter,
        out,
        position: 0,
        _permit: permit,
    };
    tokio::spawn(stream.run(authenticated, from, end));
    Ok(frames)
}

/// The reason why a watch ended.
enum End {
    ClientGone,
    /// The client gets this error.
    Error(v1::Error),
}

/// The client needs a snapshot, because events after its position are missing or its rights have changed. This is called a
/// *resync*. The reason `Unspecified` means that the client requested the snapshot.
struct NeedsSnapshot(Reason);

struct Stream<T: StreamFormat> {
    watches: Arc<Watches>,
    state: Arc<NodeState>,
    router: Arc<Router>,
    caller: Caller,
    share: Arc<Share>,
    /// The caller's rights when the watch began, or at its last snapshot.
    rights: Rights,
    filter: Filter,
    out: mpsc::Sender<Unsent<T::Message>>,
    /// All events up to this index have been sent.
    position: u64,
    _permit: OwnedSemaphorePermit,
}

impl<T: StreamFormat> Stream<T> {
    async fn run(mut self, authenticated: Authenticated, from: From, end: Arc<OnceLock<Status>>) {
        let (stopped, out) = (self.watches.stopped.clone(), self.out.clone());
        let (state, filter) = (self.state.clone(), self.filter.clone());
        let access = T::access(&filter);
        let ended = tokio::select! {
            biased;
            error = state.access_lost(&authenticated, T::NAME, &access) => End::Error(error),
            ended = self.watch(from) => ended,
            () = out.closed() => End::ClientGone,
            // This node stops. The error makes the client continue at another node.
            () = stopped.cancelled() => End::Error(error::no_quorum()),
        };
        if let End::Error(error) = ended {
            if error.name == ErrorName::WatchTooSlow.as_str() {
                self.state.metrics.watch_streams_dropped.inc();
            }
            let _ = end.set(error::status(&error));
        }
    }

    async fn watch(&mut self, from: From) -> End {
        let mut resync = match self.begin(from).await {
            Ok(resync) => resync,
            Err(end) => return end,
        };
        loop {
            if let Some(NeedsSnapshot(reason)) = resync
                && let Err(end) = self.send_current_state(reason).await
            {
                return end;
            }
            resync = match self.follow().await {
                Ok(resync) => Some(resync),
                Err(end) => return end,
            };
        }
    }

    /// Finds the position to begin at, and sends it to the client. Returns `Some` if the watch must begin with a snapshot.
    async fn begin(&mut self, from: From) -> Result<Option<NeedsSnapshot>, End> {
        let after = match from {
            // `caught_up` waits until this node knows the incarnation of the cluster.
            From::Snapshot if self.watches.caught_up(0).await => {
                return Ok(Some(NeedsSnapshot(Reason::Unspecified)));
            }
            From::Snapshot => return Err(End::Error(error::behind())),
            From::Now => Position { incarnation: None, index: self.watches.log.lock().applied() },
            From::Oldest => Position { incarnation: None, index: self.watches.log.lock().oldest() },
            From::After(position) => position,
        };
        // Check this before waiting, because this node may never reach an index of another incarnation.
        if let Some(resync) = self.check_incarnation(after) {
            return Ok(Some(resync));
        }
        if !self.watches.caught_up(after.index).await {
            return Err(End::Error(error::behind()));
        }
        // Check again, because the node may have learned its incarnation while it waited.
        if let Some(resync) = self.check_incarnation(after) {
            return Ok(Some(resync));
        }
        if self.watches.log.lock().after(after.index, 0).is_err() {
            return Ok(Some(NeedsSnapshot(Reason::TooOld)));
        }
        if self.state.replica.read(|table| table.was_skipped(after.index)) {
            return Ok(Some(NeedsSnapshot(Reason::Gap)));
        }
        self.position = after.index;
        if T::SENDS_FIRST_POSITION {
            self.send_progress().await?;
        }
        Ok(None)
    }

    fn check_incarnation(&self, position: Position) -> Option<NeedsSnapshot> {
        let current = self.watches.log.lock().incarnation()?;
        let requested = position.incarnation?;
        (requested != current).then_some(NeedsSnapshot(Reason::Incarnation))
    }

    /// Sends all events after the position, forever. Returns only when some of them are missing, or when the caller's rights have
    /// changed.
    async fn follow(&mut self) -> Result<NeedsSnapshot, End> {
        // Catch up from the event log before registering a watcher, whose buffer could overflow in the meantime.
        loop {
            let batch = self.watches.log.lock().after(self.position, ENTRIES_MAX);
            let Ok(entries) = batch else { return Ok(NeedsSnapshot(Reason::TooOld)) };
            let is_last = entries.len() < ENTRIES_MAX;
            if let Some(resync) = self.send_entries(&entries).await? {
                return Ok(resync);
            }
            if is_last {
                break;
            }
        }
        let (watcher, earlier) = match self.watches.register(&self.filter, self.position) {
            Ok(registered) => registered,
            Err(TooOld) => return Ok(NeedsSnapshot(Reason::TooOld)),
        };
        let registered = Registered { watches: self.watches.clone(), watcher };
        if let Some(resync) = self.send_entries(&earlier).await? {
            return Ok(resync);
        }
        self.send_new_events(&registered.watcher).await
    }

    /// Sends new events from the buffer, and progress notifications. Returns only when the client needs a snapshot.
    async fn send_new_events(&mut self, watcher: &Watcher) -> Result<NeedsSnapshot, End> {
        let mut progress = tokio::time::interval(PROGRESS_EVERY);
        progress.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut without_leader = 0_u32;
        loop {
            let is_progress_due = tokio::select! {
                () = watcher.changed() => false,
                _ = progress.tick() => true,
            };
            if self.state.rights_of(&self.caller) != self.rights {
                return Ok(NeedsSnapshot(Reason::Rights));
            }
            // Read this before the buffer, so that the buffer has all events up to this index.
            let distributed_index = self.watches.distributed_index();
            loop {
                let items = watcher.take().map_err(|BufferClosed| End::Error(error::too_slow()))?;
                if items.is_empty() {
                    break;
                }
                if let Some(resync) = self.deliver(watcher, items).await? {
                    return Ok(resync);
                }
            }
            if !is_progress_due {
                continue;
            }
            without_leader = if self.has_leader() { 0 } else { without_leader.saturating_add(1) };
            if T::ENDS_WITHOUT_LEADER && without_leader > WITHOUT_LEADER_MAX {
                return Err(End::Error(error::no_quorum()));
            }
            self.position = self.position.max(distributed_index);
            self.send_progress().await?;
        }
    }

    async fn deliver(
        &mut self,
        watcher: &Watcher,
        items: VecDeque<Item>,
    ) -> Result<Option<NeedsSnapshot>, End> {
        let mut entries = Vec::with_capacity(items.len());
        let mut resync = None;
        for item in items {
            match item {
                Item::Entry(entry) => entries.push(entry),
                Item::Gap => {
                    resync = Some(NeedsSnapshot(Reason::Gap));
                    break;
                }
            }
        }
        // Stop waiting for a slow client as soon as its buffer is full, because it can't get all events any more.
        tokio::select! {
            sent = self.send_entries(&entries) => Ok(sent?.or(resync)),
            () = watcher.closed() => Err(End::Error(error::too_slow())),
        }
    }

    fn has_leader(&self) -> bool {
        self.router.reaches_leader(&self.state)
    }

    /// Sends the events of these entries that match the filter and weren't sent before. If the events of an entry are too large
    /// for a message, it stops there and returns `NeedsSnapshot`.
    async fn send_entries(&mut self, entries: &[Arc<EntryEvents>]) -> Result<Option<NeedsSnapshot>, End> {
        let mut rest = &entries[entries.partition_point(|entry| entry.index <= self.position)..];
        let mut resync = None;
        while !rest.is_empty() && resync.is_none() {
            let rights = self.state.rights_of(&self.caller);
            let (mut selected, mut bytes) = (Vec::new(), 0);
            while bytes < MESSAGE_BYTES
                && let Some(entry) = rest.split_off_first()
            {
                let events = T::select_events(&self.filter, &rights, entry);
                let size = events.as_ref().map_or(0, Message::encoded_len);
                if size > ENTRY_BYTES_MAX {
                    resync = Some(NeedsSnapshot(Reason::Gap));
                    break;
                }
                bytes += size;
                selected.extend(events);
                self.position = entry.index;
            }
            if !selected.is_empty() {
                self.send(T::entries_message(self.position().incarnation, selected)).await?;
            }
        }
        Ok(resync)
    }

    fn position(&self) -> v1::LogPosition {
        convert::watch::position(self.watches.log.lock().incarnation(), self.position)
    }

    async fn send_progress(&self) -> Result<(), End> {
        self.send(T::progress_message(self.position(), !self.has_leader())).await
    }

    async fn send(&self, message: T::Message) -> Result<(), End> {
        let bytes = message.encoded_len();
        let is_large = bytes > UNCOUNTED_BYTES_MAX;
        if is_large && self.share.is_buffer_full() {
            return Err(End::Error(error::too_slow()));
        }
        let buffered = is_large.then(|| Buffered::with_bytes(self.share.clone(), bytes));
        match tokio::time::timeout(SEND_TIMEOUT, self.out.send((message, buffered))).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(End::ClientGone),
            Err(_) => Err(End::Error(error::too_slow())),
        }
    }

    /// Sends a snapshot, from which the watch then continues. If the client didn't request it, the reason is sent first.
    async fn send_current_state(&mut self, reason: Reason) -> Result<(), End> {
        if reason != Reason::Unspecified {
            self.state.metrics.watch_resyncs.inc();
            self.send(T::resync_message(reason)).await?;
        }
        let (share, snapshots) = (self.share.clone(), self.watches.snapshots.clone());
        let waiting = async { (share.snapshot_turn().await, snapshots.acquire().await) };
        let Ok((_turn, Ok(_permit))) = tokio::time::timeout(SEND_TIMEOUT, waiting).await else {
            return Err(End::Error(error::overloaded()));
        };
        let table = self.state.replica.view();
        self.rights = self.state.rights_of(&self.caller);
        if let Filter::Lock(lock) = &self.filter {
            // `table.locks()` has no free locks, but the state of a free lock still includes its previous holder.
            let lock = lock.clone();
            return self.send_snapshot(&table, std::iter::once(&lock)).await;
        }
        self.send_snapshot(&table, table.locks().map(|(name, _)| name)).await
    }

    /// Sends the state of the selected locks among `names`, in one or more messages. The last one is marked as such.
    async fn send_snapshot<'a>(
        &mut self,
        table: &LockTable,
        names: impl Iterator<Item = &'a LockName> + Send,
    ) -> Result<(), End> {
        let header = table.header();
        let incarnation = header.identity.as_ref().map(|identity| identity.incarnation);
        let position = convert::watch::position(incarnation, header.token_base.at(header.applied));
        let (mut states, mut bytes) = (Vec::new(), 0);
        for (at, name) in names.enumerate() {
            if at % LOCKS_WITHOUT_YIELD == LOCKS_WITHOUT_YIELD - 1 {
                tokio::task::yield_now().await;
            }
            if !self.filter.concerns(name.as_str()) {
                continue;
            }
            bytes += T::add_state(table, name, &self.rights, &mut states);
            if bytes >= MESSAGE_BYTES {
                self.send(T::snapshot_message(std::mem::take(&mut states), position.clone(), false)).await?;
                bytes = 0;
            }
        }
        self.send(T::snapshot_message(states, position.clone(), true)).await?;
        self.position = position.index;
        Ok(())
    }
}

/// Removes a watcher when it is dropped.
struct Registered {
    watches: Arc<Watches>,
    watcher: Arc<Watcher>,
}

impl Drop for Registered {
    fn drop(&mut self) {
        self.watches.unregister(&self.watcher);
    }
}
