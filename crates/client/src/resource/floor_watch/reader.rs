//! The background task of a `FloorWatch`. It receives token floors (the lowest tokens that can still be valid) from one node
//! and stores them in `State`. If that node fails, the task continues at the next node, from the same log position.
//!
//! A node sends four kinds of messages:
//!
//! - `Snapshot`: all watched floors, possibly split over several messages. A new watch begins with it.
//! - `Entries`: the floors that later log entries have changed.
//! - `Progress`: a progress notification, which says that nothing else has changed up to a log position.
//! - `Resync`: the node can't continue from the client's position, so a new snapshot follows.

use std::sync::Arc;

use palisade_core::floors::SlotFloor;
use palisade_host::Moment;
use palisade_proto::convert::floor::slot_from;
use palisade_proto::convert::watch::{position, position_from};
use palisade_proto::v1::{self, watch_floors_response::Event};
use tokio::time::timeout;
use tonic::{Status, Streaming};

use super::state::missing_snapshot;
use super::{LOST_AFTER, Shared};
use crate::client::nodes::Nodes;
use crate::client::watch::filter_fields;
use crate::error::CallError;

/// Maximum size of a message in bytes. It is large, because one message contains all floors that a log entry has changed.
const MESSAGE_BYTES_MAX: usize = 32 << 20;

pub(super) struct Reader {
    pub(super) nodes: Nodes,
    pub(super) shared: Arc<Shared>,
    /// The floors of a snapshot whose last message hasn't arrived yet.
    pub(super) snapshot_so_far: Vec<SlotFloor>,
}

impl Reader {
    pub(super) async fn run(mut self) {
        loop {
            let requested_at = self.shared.clock.now();
            let ended = match self.open().await {
                Ok(stream) => self.read(stream, requested_at).await,
                Err(status) => status,
            };
            tracing::debug!(
                node = self.nodes.endpoint(),
                reason = ended.message(),
                "the floor watch continues at another node"
            );
            if let Some(denial) = self.nodes.record_failure(&ended) {
                self.report_denial(denial);
            }
            self.snapshot_so_far.clear();
            self.nodes.move_on();
            self.nodes.pause_after_failure().await;
        }
    }

    /// Stores why the nodes deny the watch, so that `FloorWatch::reached` can return the error. The watch keeps trying, because
    /// an admin can add the missing right.
    fn report_denial(&self, denial: CallError) {
        if self.shared.state.write().denial.replace(denial.clone()).is_none() {
            tracing::warn!(%denial, "no node accepts the floor watch");
        }
        self.shared.changed.send_replace(());
    }

    /// Opens a watch at the current node.
    async fn open(&self) -> Result<Streaming<v1::WatchFloorsResponse>, Status> {
        let request = self.request();
        let opening = self.nodes.call(|node| async move {
            node.max_decoding_message_size(MESSAGE_BYTES_MAX).watch_floors(request).await
        });
        match timeout(LOST_AFTER, opening).await {
            Ok(opened) => opened,
            Err(_) => Err(Status::unavailable("the node did not respond in time")),
        }
    }

    fn request(&self) -> v1::WatchFloorsRequest {
        let (lock, prefix) = filter_fields(&self.shared.filter);
        let state = self.shared.state.read();
        let after = state.floors.as_ref().map(|floors| position(state.incarnation, floors.applied()));
        v1::WatchFloorsRequest { lock, prefix, after }
    }

    /// Applies messages until the stream fails or its messages could be outdated, and returns the reason. `requested_at` is
    /// when the client requested the stream.
    async fn read(&mut self, mut stream: Streaming<v1::WatchFloorsResponse>, requested_at: Moment) -> Status {
        self.shared.state.write().denial = None;
        let mut last_received = requested_at;
        loop {
            let message = match timeout(LOST_AFTER, stream.message()).await {
                Ok(Ok(Some(message))) => message,
                Ok(Ok(None)) => return Status::unavailable("the node closed the watch"),
                Ok(Err(status)) => return status,
                Err(_) => return Status::unavailable("the node sent nothing for 3 s"),
            };
            let now = self.shared.clock.now();
            if now.since(last_received) > LOST_AFTER {
                // The timeout above didn't fire although more time has passed, so this process was probably paused. Messages
                // that waited in the socket during the pause would make old floors look current.
                return Status::unavailable(
                    "a message arrived more than 3 s late; this process may have been paused",
                );
            }
            // `as_of` is the time at which the message counts as sent, which determines how old the floors are. The first
            // message may have waited while this task was still opening the stream, so it gets the time of the request.
            // Later messages are read as soon as they arrive.
            let as_of = if last_received == requested_at { requested_at } else { now };
            last_received = now;
            let applied = self.apply_message(message, as_of);
            self.shared.changed.send_replace(());
            if let Err(status) = applied {
                return status;
            }
        }
    }

    fn apply_message(&mut self, message: v1::WatchFloorsResponse, as_of: Moment) -> Result<(), Status> {
        match message.event {
            Some(Event::Entries(entries)) => self.apply_entries(entries),
            Some(Event::Progress(progress)) => self.apply_progress(progress, as_of),
            Some(Event::Resync(resync)) => {
                tracing::info!(reason = ?resync.reason(), "the floor watch starts again with a snapshot");
                Ok(())
            }
            Some(Event::Snapshot(part)) => self.add_snapshot_part(part),
            None => Ok(()),
        }
    }

    fn apply_entries(&mut self, entries: v1::FloorEntries) -> Result<(), Status> {
        let mut state = self.shared.state.write();
        for entry in entries.entries {
            self.nodes.check_incarnation(entry.index)?;
            let changed = slot_floors(&entry.slots)?;
            state.apply_entry(entry.index, changed)?;
        }
        Ok(())
    }

    fn apply_progress(&mut self, progress: v1::FloorProgress, as_of: Moment) -> Result<(), Status> {
        let position = progress.position.unwrap_or_default();
        self.nodes.check_incarnation(position.index)?;
        let mut state = self.shared.state.write();
        let Some(floors) = &mut state.floors else { return Err(missing_snapshot()) };
        floors.progress(position.index);
        // `disconnected` means that the node can't reach a leader and may have missed changes. Its notification then doesn't
        // prove that the floors are current, so the watch tries another node if there is one.
        if !progress.disconnected {
            state.current_at = state.current_at.max(Some(as_of));
            drop(state);
            self.nodes.record_success();
        } else if self.nodes.has_others() {
            return Err(Status::unavailable("the node knows no leader"));
        }
        Ok(())
    }

    fn add_snapshot_part(&mut self, part: v1::FloorSnapshot) -> Result<(), Status> {
        self.snapshot_so_far.extend(slot_floors(&part.slots)?);
        if !part.last {
            return Ok(());
        }
        let all = std::mem::take(&mut self.snapshot_so_far);
        let position = position_from(&part.position.unwrap_or_default()).map_err(malformed)?;
        self.nodes.check_incarnation(position.index)?;
        self.shared.state.write().apply_snapshot(position.incarnation, position.index, all)
    }
}

fn slot_floors(slots: &[v1::SlotFloor]) -> Result<Vec<SlotFloor>, Status> {
    slots.iter().map(|slot| slot_from(slot).map_err(malformed)).collect()
}

fn malformed(error: impl ToString) -> Status {
    Status::internal(error.to_string())
}
