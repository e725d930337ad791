//! Watches locks. A watch returns their events in the order of the log and without a gap, even if it moves to another node. If
//! the node no longer has some events, the watch says so and returns a snapshot instead.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use palisade_proto::convert::ErrorName;
use palisade_proto::convert::error::error_of;
pub use palisade_proto::convert::watch::{Filter, From, Position};
use palisade_proto::convert::watch::{position, position_from};
use palisade_proto::v1::{self, resync::Reason, watch_response::Event};
use tokio::time::{Instant, timeout};
use tonic::Streaming;

use crate::client::nodes::Nodes;
use crate::driver::ClientHandle;
use crate::error::CallError;

/// A node sends something every second. After a silence of this length, the watch continues at another node.
const SILENCE_MAX: Duration = Duration::from_secs(4);
/// Time limit for the connection and the first response. It includes the time that a node needs to catch up, if it hasn't yet
/// applied the log up to the watch's position.
const OPEN_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum size of a message in bytes. It is large, because one message contains all events of a log entry. For example, the
/// end of a session causes an event for each of its locks.
const MESSAGE_BYTES_MAX: usize = 32 << 20;

/// An update from [`Watch::next`].
#[derive(Clone, Debug, PartialEq)]
pub enum WatchUpdate {
    /// A log entry, with all its events of the watched locks.
    Entry(v1::LockEntry),
    /// The current state of the watched locks. It replaces everything that you derived from earlier updates.
    Snapshot {
        /// The reason why earlier events are missing. `None` if the watch began with a snapshot.
        missing: Option<Reason>,
        /// Locks that are held, waited for or in lock-delay. All others are free.
        locks: Vec<v1::Lock>,
    },
    /// Nothing else happened up to [`Watch::position`].
    Progress,
}

/// A watch of one lock or of many. If its node fails, it continues at another one from the same position.
///
/// [`Client::watch`](crate::Client::watch) returns it. It connects when [`Watch::next`] is first called.
pub struct Watch {
    nodes: Nodes,
    filter: Filter,
    /// Where the next stream begins. Once `next` has returned an update, this is the log position of that update.
    from: From,
    stream: Option<Streaming<v1::WatchResponse>>,
    /// Updates that were received and not returned yet, each with its log position.
    ready: VecDeque<(WatchUpdate, Position)>,
    /// The locks of a snapshot whose last message hasn't arrived yet.
    snapshot_so_far: Vec<v1::Lock>,
    /// `Some` if the node has announced that it can't send the next events and sends a snapshot instead. The value is its
    /// reason.
    missing: Option<Reason>,
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch")
            .field("filter", &self.filter)
            .field("from", &self.from)
            .finish_non_exhaustive()
    }
}

impl Watch {
    pub(crate) fn new(handle: Arc<ClientHandle>, filter: Filter, from: From) -> Self {
        Self {
            nodes: Nodes::new(handle),
            filter,
            from,
            stream: None,
            ready: VecDeque::new(),
            snapshot_so_far: Vec::new(),
            missing: None,
        }
    }

    /// Returns the log position up to which [`next`](Self::next) has returned everything. Before the first update, it is the
    /// position from `From::After`, or `None` if the watch began in another way.
    ///
    /// The index of the position includes the token base, so you can compare it with tokens.
    pub fn position(&self) -> Option<Position> {
        match self.from {
            From::After(position) => Some(position),
            From::Now | From::Oldest | From::Snapshot => None,
        }
    }

    /// Returns the address of the current node.
    pub fn endpoint(&self) -> &str {
        self.nodes.endpoint()
    }

    /// Continues at the next node from the same position.
    pub fn move_on(&mut self) {
        self.stream = None;
        // The next node sends these updates again.
        self.ready.clear();
        self.snapshot_so_far.clear();
        self.missing = None;
        self.nodes.move_on();
    }

    /// Waits for the next update. Dropping the future loses nothing.
    ///
    /// # Errors
    ///
    /// `Unavailable` if no node sent anything for the client's request timeout. You can call it again. `Refused` if the filter
    /// or the position is invalid, or if the context doesn't allow the watch.
    pub async fn next(&mut self) -> Result<WatchUpdate, CallError> {
        // At least `SILENCE_MAX`, because the watch only notices after this time that a node is silent.
        let deadline = Instant::now() + self.nodes.handle.settings.request_timeout.max(SILENCE_MAX);
        loop {
            if let Some((update, position)) = self.ready.pop_front() {
                if let Err(status) = self.nodes.check_incarnation(position.index) {
                    self.handle_failure(status, deadline).await?;
                    continue;
                }
                self.from = From::After(position);
                return Ok(update);
            }
            let status = match &mut self.stream {
                None => match self.open().await {
                    Ok(stream) => {
                        self.stream = Some(stream);
                        continue;
                    }
                    Err(status) => status,
                },
                Some(stream) => match timeout(SILENCE_MAX, stream.message()).await {
                    Ok(Ok(Some(message))) => {
                        self.nodes.record_success();
                        self.queue_updates(message)?;
                        continue;
                    }
                    Ok(Ok(None)) => tonic::Status::unavailable("the node closed the watch"),
                    Ok(Err(status)) => status,
                    Err(_) => tonic::Status::unavailable("the node sent nothing for 4 s"),
                },
            };
            self.handle_failure(status, deadline).await?;
        }
    }

    /// Moves to the next node. Returns an error if the request is invalid or denied, or after the deadline.
    async fn handle_failure(&mut self, status: tonic::Status, deadline: Instant) -> Result<(), CallError> {
        if let Some(error) = error_of(&status)
            && ErrorName::parse(&error.name) == Some(ErrorName::BadArgument)
        {
            return Err(CallError::Refused { name: error.name, message: error.message });
        }
        let last = format!("{}: {}", self.endpoint(), status.message());
        tracing::debug!(%last, "the watch continues at another node");
        self.move_on();
        if let Some(denial) = self.nodes.record_failure(&status) {
            // Without a pause, a caller that ignores the error would flood the nodes with connections.
            self.nodes.pause_after_failure().await;
            return Err(denial);
        }
        if Instant::now() >= deadline {
            return Err(CallError::Unavailable { last });
        }
        self.nodes.pause_after_failure().await;
        Ok(())
    }

    async fn open(&self) -> Result<Streaming<v1::WatchResponse>, tonic::Status> {
        let request = self.request();
        let opening = self.nodes.call(|node| async move {
            node.max_decoding_message_size(MESSAGE_BYTES_MAX).watch(request).await
        });
        match timeout(OPEN_TIMEOUT, opening).await {
            Ok(opened) => opened,
            Err(_) => Err(tonic::Status::unavailable("the node did not respond in time")),
        }
    }

    fn request(&self) -> v1::WatchRequest {
        let (lock, prefix) = filter_fields(&self.filter);
        let after = match self.from {
            From::After(at) => Some(position(at.incarnation, at.index)),
            From::Now | From::Oldest | From::Snapshot => None,
        };
        v1::WatchRequest {
            lock,
            prefix,
            after,
            snapshot: matches!(self.from, From::Snapshot),
            oldest: matches!(self.from, From::Oldest),
        }
    }

    /// Converts a message to updates and appends them to `ready`.
    fn queue_updates(&mut self, message: v1::WatchResponse) -> Result<(), CallError> {
        match message.event {
            Some(Event::Entries(entries)) => {
                for entry in entries.entries {
                    let at = position_of(&entries.incarnation, entry.index)?;
                    self.ready.push_back((WatchUpdate::Entry(entry), at));
                }
            }
            Some(Event::Progress(at)) => {
                self.ready.push_back((WatchUpdate::Progress, position_of(&at.incarnation, at.index)?));
            }
            // The node can't continue at the position, so a snapshot follows.
            Some(Event::Resync(why)) => self.missing = Some(why.reason()),
            Some(Event::Snapshot(part)) => {
                self.snapshot_so_far.extend(part.locks);
                if part.last {
                    let at = part.position.unwrap_or_default();
                    let at = position_of(&at.incarnation, at.index)?;
                    let (missing, locks) = (self.missing.take(), std::mem::take(&mut self.snapshot_so_far));
                    self.ready.push_back((WatchUpdate::Snapshot { missing, locks }, at));
                }
            }
            None => {}
        }
        Ok(())
    }
}

/// Returns a filter as the fields `lock` and `prefix` of a request.
pub(crate) fn filter_fields(filter: &Filter) -> (String, String) {
    match filter {
        Filter::Lock(name) => (name.as_str().to_owned(), String::new()),
        Filter::Prefix(prefix) => (String::new(), prefix.clone()),
    }
}

fn position_of(incarnation: &str, index: u64) -> Result<Position, CallError> {
    let position = position_from(&v1::LogPosition { incarnation: incarnation.to_owned(), index });
    position.map_err(|bad| CallError::Unavailable { last: bad.to_string() })
}
