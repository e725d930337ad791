//! The queue of messages to a client: responses, events and changes of the leader.
//!
//! The apply loop adds *items* (responses and events) in log order, and the transport takes them out in frames. Adding never
//! blocks, so the queue of a slow client grows. The *buffer* of a principal is the memory that this node allows for all its
//! unread messages (`limits/principal_shares.rs`). These rules limit a queue:
//!
//! - If many items are unread, *hints* are dropped. These are events that only say that somebody waits for the client's lock.
//! - If the buffer is more than half full, large responses that the client can request again are replaced by `OVERLOADED`.
//! - If the buffer is full, the stream ends, unless this stream accounts for little of it (`UNREAD_BYTES_MIN`).
//! - If too many responses to keepalives are unread, the stream ends as well.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use palisade_proto::v1::{self, ServerFrame};
use parking_lot::Mutex;
use prost::Message;

use super::io_threads::Wakeups;
use crate::coordinator::Deliver;
use crate::limits::principal_shares::{Buffered, Share};
use crate::security::signer::Unsigned;

/// Maximum number of items in one frame.
const FRAME_ITEMS_MAX: usize = 1_024;
/// New hints are dropped while at least this many items are unread.
const HINTS_MAX: usize = 8_192;
/// A frame takes no further item once it has this many bytes.
pub(crate) const FRAME_BYTES: usize = 256 << 10;
/// An item with more encoded bytes than this counts as large.
pub(crate) const LARGE_BYTES: usize = 2 << 10;
/// A stream may leave this many bytes unread even if the buffer of its principal is full.
const UNREAD_BYTES_MIN: usize = 256 << 10;
/// The stream ends if more responses to keepalives than this are unread. A client normally waits for one at a time.
const RENEWED_MAX: usize = 1_024;

/// The messages to a client of this node that the transport hasn't taken yet.
#[derive(Default)]
pub(crate) struct ClientQueue {
    inner: Mutex<Inner>,
    /// Only a unary call has any.
    pub(crate) unsigned: Mutex<Vec<Unsigned>>,
    /// Set if the transport runs on another thread.
    wakeups: Option<Arc<Wakeups>>,
}

#[derive(Default)]
struct Inner {
    /// Each item with its encoded size.
    items: VecDeque<(v1::Item, usize)>,
    /// The bytes of `items` and `renewed`. They count against the principal's buffer.
    unread: Buffered,
    /// The part of `unread` that belongs to large responses that `refuse_without_room` let pass. These bytes don't count when
    /// `reserve` decides whether to end the stream, because a single response to `Bind` can exceed the whole buffer.
    admitted_bytes: usize,
    /// True once the stream has ended because too much was unread. Further messages are dropped.
    has_overflowed: bool,
    /// The responses to keepalives that the transport has not taken yet.
    renewed: VecDeque<v1::SessionsRenewed>,
    /// The latest change of the leader, until the transport takes it.
    leader: Option<v1::Leader>,
    /// How many unanswered requests the client may have. Sent in the first frame, and 0 afterwards.
    window: u32,
    /// The status that ends the stream after the queued messages.
    ended: Option<tonic::Status>,
    /// True once the transport has taken this status.
    finished: bool,
    /// Responses that were added since the last call of [`ClientQueue::take_answered`].
    answered: usize,
    waker: Option<Waker>,
}

impl Inner {
    fn push(&mut self, mut item: v1::Item) {
        let size = refuse_without_room(&mut item, &self.unread.share);
        if self.reserve(size_of::<v1::Item>() + size) {
            self.admitted_bytes += if is_refusable(&item, size) { size_of::<v1::Item>() + size } else { 0 };
            self.items.push_back((item, size));
        }
    }

    /// Counts the bytes of a new message. Returns false and ends the stream if too much is unread.
    fn reserve(&mut self, bytes: usize) -> bool {
        let is_full = self.unread.bytes() > self.admitted_bytes + UNREAD_BYTES_MIN
            && self.unread.share.is_buffer_full();
        if is_full || self.renewed.len() > RENEWED_MAX {
            (self.items, self.renewed, self.has_overflowed) = (VecDeque::new(), VecDeque::new(), true);
            self.unread.remove(self.unread.bytes());
            self.ended.get_or_insert_with(too_slow);
        }
        if !self.has_overflowed {
            self.unread.add(bytes);
        }
        !self.has_overflowed
    }

    /// Removes the items for one frame.
    fn take_items(&mut self) -> Vec<v1::Item> {
        let mut items = Vec::with_capacity(self.items.len().min(FRAME_ITEMS_MAX));
        let mut bytes = 0;
        while items.len() < FRAME_ITEMS_MAX
            && bytes < FRAME_BYTES
            && let Some((item, size)) = self.items.pop_front()
        {
            self.admitted_bytes -= if is_refusable(&item, size) { size_of::<v1::Item>() + size } else { 0 };
            bytes += size_of::<v1::Item>() + size;
            items.push(item);
        }
        self.unread.remove(bytes);
        items
    }
}

/// Returns whether an item is a large response that the client can simply request again.
fn is_refusable(item: &v1::Item, size: usize) -> bool {
    use v1::response::Result::{Bind, GetLock, ListLocks};
    let Some(v1::item::Item::Response(response)) = &item.item else { return false };
    size > LARGE_BYTES && matches!(response.result, Some(Bind(_) | GetLock(_) | ListLocks(_)))
}

/// Replaces a large response by `OVERLOADED` if its principal has too many unread bytes. Returns the item's encoded size after
/// that.
///
/// For example, a client that reconnects binds all its sessions at once, and each response lists the locks of a session. Together
/// they could fill the buffer and end the stream. Instead, the client repeats the refused requests.
pub(crate) fn refuse_without_room(item: &mut v1::Item, share: &Share) -> usize {
    let size = item.encoded_len();
    if is_refusable(item, size)
        && !share.has_room()
        && let Some(v1::item::Item::Response(response)) = &mut item.item
    {
        response.result = Some(v1::response::Result::Error(crate::error::overloaded()));
        return item.encoded_len();
    }
    size
}

pub(super) fn too_slow() -> tonic::Status {
    tonic::Status::resource_exhausted("the client doesn't read its responses, so this node closed the stream")
}

impl ClientQueue {
    /// Returns a queue whose first frame has the limit of unanswered requests. Call `leader` before the transport reads it.
    pub(crate) fn new(window: u32, share: Arc<Share>, wakeups: Option<Arc<Wakeups>>) -> Self {
        let inner = Inner { window, unread: Buffered::new(share), ..Inner::default() };
        Self { inner: Mutex::new(inner), unsigned: Mutex::default(), wakeups }
    }

    /// Sends a change of the leader. The client then repeats its unanswered requests.
    pub(crate) fn leader(&self, leader: v1::Leader) {
        self.update(|inner| inner.leader = Some(leader));
    }

    /// Ends the stream after the queued messages.
    pub(crate) fn end(&self, status: tonic::Status) {
        self.update(|inner| inner.ended = Some(status));
    }

    /// Changes the queue, and wakes the transport.
    fn update(&self, change: impl FnOnce(&mut Inner)) {
        let waker = {
            let mut inner = self.inner.lock();
            change(&mut inner);
            inner.waker.take()
        };
        match (waker, &self.wakeups) {
            (Some(waker), Some(wakeups)) => wakeups.add(waker),
            (Some(waker), None) => waker.wake(),
            (None, _) => {}
        }
    }

    /// Returns the next frame, or `None` after the end of the stream.
    pub(crate) fn poll_frame(
        &self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<ServerFrame, tonic::Status>>> {
        let mut inner = self.inner.lock();
        if inner.finished {
            return Poll::Ready(None);
        }
        let mut frame = ServerFrame { window: std::mem::take(&mut inner.window), ..ServerFrame::default() };
        // A change of the leader has its own frame, which comes before the waiting items. So the client always handles
        // the change first.
        frame.leader = inner.leader.take();
        if frame.leader.is_some() {
            return Poll::Ready(Some(Ok(frame)));
        }
        frame.renewed = inner.renewed.pop_front();
        inner.unread.remove(frame.renewed.as_ref().map_or(0, Message::encoded_len));
        frame.items = inner.take_items();
        if frame.renewed.is_some() || !frame.items.is_empty() {
            return Poll::Ready(Some(Ok(frame)));
        }
        if let Some(status) = inner.ended.take() {
            inner.finished = true;
            return Poll::Ready(if status.code() == tonic::Code::Ok { None } else { Some(Err(status)) });
        }
        inner.waker = Some(context.waker().clone());
        Poll::Pending
    }

    /// Returns whether the buffer of the client's principal is full. Fails if this stream has ended for that reason.
    pub(crate) fn is_buffer_full(&self) -> Result<bool, tonic::Status> {
        let inner = self.inner.lock();
        if inner.has_overflowed { Err(too_slow()) } else { Ok(inner.unread.share.is_buffer_full()) }
    }

    /// Adds an item that came from the leader through the relay. Hints are dropped here if necessary, because the leader doesn't
    /// know how fast this node's client reads.
    pub(crate) fn relayed(&self, item: v1::Item) {
        let is_hint = matches!(
            &item.item,
            Some(v1::item::Item::Event(v1::Event { event: Some(v1::event::Event::Contended(_)), .. }))
        );
        if is_hint { self.hint(item) } else { self.item(item) }
    }

    /// Returns the number of responses since the last call.
    pub(crate) fn take_answered(&self) -> usize {
        std::mem::take(&mut self.inner.lock().answered)
    }
}

impl Deliver for ClientQueue {
    fn unsigned(&self) -> Option<&Mutex<Vec<Unsigned>>> {
        Some(&self.unsigned)
    }

    fn item(&self, item: v1::Item) {
        self.update(|inner| {
            inner.answered += usize::from(matches!(item.item, Some(v1::item::Item::Response(_))));
            inner.push(item);
        });
    }

    fn hint(&self, item: v1::Item) {
        self.update(|inner| {
            if inner.items.len() < HINTS_MAX {
                inner.push(item);
            }
        });
    }

    fn renewed(&self, renewed: v1::SessionsRenewed) {
        self.update(|inner| {
            if inner.reserve(renewed.encoded_len()) {
                inner.renewed.push_back(renewed);
            }
        });
    }
}

/// The transport's end of a queue.
pub(crate) struct Frames {
    pub(crate) queue: Arc<ClientQueue>,
    /// Stops the task that reads the client's frames when the transport drops this value.
    pub(crate) _open: tokio_util::sync::DropGuard,
}

impl futures_util::Stream for Frames {
    type Item = Result<ServerFrame, tonic::Status>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.queue.poll_frame(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(event: v1::event::Event) -> v1::Item {
        v1::Item {
            item: Some(v1::item::Item::Event(v1::Event { event: Some(event), ..v1::Event::default() })),
        }
    }

    #[test]
    fn slow_client_loses_relayed_hints_but_no_grant() {
        let queue = ClientQueue::default();
        for _ in 0..2 * HINTS_MAX {
            queue.relayed(event(v1::event::Event::Contended(v1::Contended::default())));
        }
        queue.relayed(event(v1::event::Event::Granted(v1::Grant::default())));
        assert_eq!(queue.inner.lock().items.len(), HINTS_MAX + 1);
    }

    #[test]
    fn huge_bind_response_is_queued_and_the_next_is_refused() {
        let queue = ClientQueue::default();
        // A principal's buffer has 32 MiB, so the first response alone exceeds it.
        let part = v1::GrantedPart { lock: "x".repeat(40 << 20), ..v1::GrantedPart::default() };
        let grant = Some(v1::Grant { parts: vec![part], ..v1::Grant::default() });
        let bound = v1::BindResponse { acquisitions: vec![v1::BoundAcquisition { number: 1, grant }] };
        let response =
            v1::Response { result: Some(v1::response::Result::Bind(bound)), ..v1::Response::default() };
        for _ in 0..2 {
            queue.item(v1::Item { item: Some(v1::item::Item::Response(response.clone())) });
        }
        let are_large: Vec<_> =
            queue.inner.lock().items.iter().map(|(_, size)| *size > LARGE_BYTES).collect();
        assert_eq!(are_large, [true, false]);
    }

    #[test]
    fn full_buffer_ends_the_stream_and_frees_its_messages() {
        let queue = ClientQueue::default();
        let large = v1::HoldEnded { lock: "x".repeat(1 << 20), ..v1::HoldEnded::default() };
        for _ in 0..40 {
            queue.item(event(v1::event::Event::HoldEnded(large.clone())));
        }
        let frame = queue.poll_frame(&mut Context::from_waker(Waker::noop()));
        assert!(matches!(frame, Poll::Ready(Some(Err(_)))));
        assert_eq!(queue.inner.lock().unread.bytes(), 0);
    }
}
