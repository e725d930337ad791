//! Keeps list requests, such as `list_locks`, from delaying heartbeats and grants: pages are small, and the leader reads one at a
//! time.

use palisade_core::table::LockTable;
use palisade_proto::v1::{self, response};
use palisade_raft::Proposal;
use prost::Message;

use super::{Call, ClientStream, Coordinator};
use crate::error;
use crate::limits::principal_shares::Counted;

/// Maximum size of a page as protobuf, unless its first element alone is larger.
pub(super) const PAGE_BYTES_MAX: usize = 256 << 10;
/// The bytes that are reserved for the other fields of a page, and for the protobuf tag and length of each element.
const PAGE_HEAD_BYTES: usize = 256;
const ELEMENT_HEAD_BYTES: usize = 4;
/// Limits the list requests that wait to be read. Each principal may use less than half of this number, but `anonymous` may
/// use all of it.
const LISTS_MAX: usize = 256;
/// If the table has more locks and sessions than this, reading a list takes longer than about a millisecond. The list is then
/// read from a copy on another thread, so that grants and keepalives don't wait for it.
const READ_INLINE_MAX: usize = 10_000;

pub(crate) fn is_large(table: &LockTable) -> bool {
    table.lock_count() + table.session_count() > READ_INLINE_MAX
}

/// Returns the first elements that fit into a page. Sets `more` if it leaves out others.
pub(super) fn page<M: Message>(elements: impl IntoIterator<Item = M>, more: &mut bool) -> Vec<M> {
    let (mut page, mut bytes) = (Vec::new(), PAGE_HEAD_BYTES);
    for element in elements {
        bytes += element.encoded_len() + ELEMENT_HEAD_BYTES;
        if bytes > PAGE_BYTES_MAX && !page.is_empty() {
            *more = true;
            break;
        }
        page.push(element);
    }
    page
}

impl Call<'_> {
    /// Responds with the result of a linearizable read, like `Call::read`. This is for reads that may scan the whole table, so
    /// they run one at a time, and on another thread if the table is large.
    pub(super) fn read_list(
        &self,
        read: impl FnOnce(&Coordinator, &LockTable) -> response::Result + Send + 'static,
    ) -> Option<Proposal> {
        self.read_in_turn(is_large, read)
    }

    /// Like `read_list`, but always on another thread. This is for a read that can take long even with few locks and sessions.
    pub(super) fn read_in_background(
        &self,
        read: impl FnOnce(&Coordinator, &LockTable) -> response::Result + Send + 'static,
    ) -> Option<Proposal> {
        self.read_in_turn(|_| true, read)
    }

    fn read_in_turn(
        &self,
        is_slow: fn(&LockTable) -> bool,
        read: impl FnOnce(&Coordinator, &LockTable) -> response::Result + Send + 'static,
    ) -> Option<Proposal> {
        let (coordinator, stream, tag) = (self.coordinator.clone(), self.stream.clone(), self.tag);
        let Some(permit) = stream.share.take(Counted::List, LISTS_MAX) else {
            return self.fail(error::overloaded());
        };
        tokio::spawn(async move {
            let index = match coordinator.leadership_checks.confirm().await {
                Ok(index) => coordinator.public_index(index),
                Err(why) => return stream.answer(error::response(tag, 0, error::not_confirmed(why))),
            };
            // The first mutex lets only one request of each principal wait for the second. Both are first come, first served,
            // so principals take turns, however many requests one of them sends.
            let _next = permit.share.next_list.lock().await;
            let _turn = coordinator.leader.list_turn.lock().await;
            if stream.is_closed() {
                return;
            }
            let answer = move |stream: &ClientStream, result| {
                stream.answer(v1::Response { tag, session: 0, index, renewed: false, result: Some(result) });
            };
            let replica = &coordinator.state.replica;
            if replica.read(is_slow) {
                // The copy is cheap, because the table is copy-on-write.
                let (copy, coordinator) = (replica.view(), coordinator.clone());
                let _ = tokio::task::spawn_blocking(move || answer(&stream, read(&coordinator, &copy))).await;
            } else {
                let result = coordinator.read_for(&stream, |table| read(&coordinator, table));
                answer(&stream, result.unwrap_or_else(response::Result::Error));
            }
            tokio::task::yield_now().await;
        });
        None
    }
}
