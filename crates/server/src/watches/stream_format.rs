//! Defines the messages of the two kinds of watches: lock watches (`WatchFormat`) and floor watches (`FloorFormat`).
//!
//! `stream.rs` runs both kinds with the same code. Everything in which they differ is in the trait `StreamFormat`.

use palisade_core::floors::{FloorState, SlotFloor};
use palisade_core::ids::LockName;
use palisade_core::rights::{Rights, Verb};
use palisade_core::table::LockTable;
use palisade_proto::convert;
use palisade_proto::convert::watch::Filter;
use palisade_proto::v1::{self, resync::Reason, watch_floors_response, watch_response};
use prost::Message;

use super::log::EntryEvents;
use crate::security::access::{Access, Locks};

/// Maximum size of the events that a watch gets for one log entry. If they are larger, it gets a snapshot instead.
pub(super) const ENTRY_BYTES_MAX: usize = 4 << 20;

/// Collects events until they exceed [`ENTRY_BYTES_MAX`]. It includes the event that crosses the limit, so that the caller can
/// see from the size that the entry is too large.
fn collect_events<M: Message>(events: impl Iterator<Item = M>) -> Vec<M> {
    let mut bytes = 0;
    let had_room = |event: &M| {
        let before = bytes;
        bytes += event.encoded_len();
        before <= ENTRY_BYTES_MAX
    };
    events.take_while(had_room).collect()
}

/// The messages of one kind of watch.
pub(crate) trait StreamFormat: Send + 'static {
    type Message: Message + 'static;
    /// The selected events of one log entry.
    type Entry: Message;
    /// The state of a lock, or of one of its slots, in a snapshot.
    type State: Send + Sync;
    /// True if the node ends the stream after it has had no leader for 3 s.
    const ENDS_WITHOUT_LEADER: bool;
    /// True if the watch begins with a progress notification for its start position. The client of a floor watch concludes from a
    /// progress notification that its floors are up to date. So it must not get one for the start position, which can be old.
    const SENDS_FIRST_POSITION: bool;
    /// The name of the operation in the API.
    const NAME: &str;

    /// Returns the right that the caller needs. The watch ends if the caller loses it.
    fn access(filter: &Filter) -> Access<'_>;

    /// Returns the events of an entry that the client watches, or `None` if there are none. A result above
    /// [`ENTRY_BYTES_MAX`] may be incomplete.
    fn select_events(filter: &Filter, rights: &Rights, entry: &EntryEvents) -> Option<Self::Entry>;
    fn entries_message(incarnation: String, entries: Vec<Self::Entry>) -> Self::Message;
    /// Returns the message that announces a snapshot which the client didn't request.
    fn resync_message(reason: Reason) -> Self::Message;
    /// Returns a progress notification: the client has received all events up to `position`. `no_leader` is true if this node
    /// has no leader, so that it may not know the latest events.
    fn progress_message(position: v1::LogPosition, no_leader: bool) -> Self::Message;
    /// Adds the state of a lock to `states`. Returns its approximate size in bytes.
    fn add_state(table: &LockTable, lock: &LockName, rights: &Rights, states: &mut Vec<Self::State>)
    -> usize;
    fn snapshot_message(states: Vec<Self::State>, position: v1::LogPosition, last: bool) -> Self::Message;
}

/// Watches of locks: all events of a lock or prefix (`docs/internals/spec.md`, section 10).
pub(crate) struct WatchFormat;

impl StreamFormat for WatchFormat {
    type Message = v1::WatchResponse;
    type Entry = v1::LockEntry;
    type State = v1::Lock;
    const ENDS_WITHOUT_LEADER: bool = true;
    const SENDS_FIRST_POSITION: bool = true;
    const NAME: &str = "watch";

    fn access(filter: &Filter) -> Access<'_> {
        match filter {
            Filter::Lock(lock) => Access::To(Verb::Observe, Locks::One(lock.as_str())),
            Filter::Prefix(prefix) => Access::To(Verb::Observe, Locks::Filtered(prefix)),
        }
    }

    fn select_events(filter: &Filter, rights: &Rights, entry: &EntryEvents) -> Option<v1::LockEntry> {
        let selected = entry
            .events
            .iter()
            .filter(|event| filter.concerns(event.lock.as_str()) && rights.may_observe(event.lock.as_str()));
        let events = collect_events(selected.map(convert::watch::event));
        (!events.is_empty()).then_some(v1::LockEntry { index: entry.index, wall_us: entry.wall.0, events })
    }

    fn entries_message(incarnation: String, entries: Vec<v1::LockEntry>) -> v1::WatchResponse {
        watch_message(watch_response::Event::Entries(v1::LockEntries { incarnation, entries }))
    }

    fn resync_message(reason: Reason) -> v1::WatchResponse {
        watch_message(watch_response::Event::Resync(v1::Resync { reason: reason.into() }))
    }

    fn progress_message(position: v1::LogPosition, _: bool) -> v1::WatchResponse {
        watch_message(watch_response::Event::Progress(position))
    }

    fn add_state(table: &LockTable, lock: &LockName, rights: &Rights, states: &mut Vec<v1::Lock>) -> usize {
        if !rights.may_observe(lock.as_str()) {
            return 0;
        }
        let view = crate::coordinator::lock_view::limited(table, lock);
        let bytes = convert::view::size(&view);
        states.push(convert::access::redact(view, rights));
        bytes
    }

    fn snapshot_message(locks: Vec<v1::Lock>, position: v1::LogPosition, last: bool) -> v1::WatchResponse {
        watch_message(watch_response::Event::Snapshot(v1::LockSnapshot {
            locks,
            position: Some(position),
            last,
        }))
    }
}

fn watch_message(message: watch_response::Event) -> v1::WatchResponse {
    v1::WatchResponse { event: Some(message) }
}

/// Watches of token floors (`docs/internals/spec.md`, section 7). They also report lock-delays that wait for early fencing, so that a
/// resource can confirm the floor and end the lock-delay (`docs/internals/spec.md`, section 5).
pub(crate) struct FloorFormat;

impl StreamFormat for FloorFormat {
    type Message = v1::WatchFloorsResponse;
    type Entry = v1::FloorEntry;
    type State = v1::SlotFloor;
    const ENDS_WITHOUT_LEADER: bool = false;
    const SENDS_FIRST_POSITION: bool = false;
    const NAME: &str = "watch_floors";

    /// Requires the right for the whole prefix. A lock watch just leaves out the locks that the caller may not see, but a floor
    /// watch can't do that. The resource would treat the missing locks as free, and reject their current holders.
    fn access(filter: &Filter) -> Access<'_> {
        match filter {
            Filter::Lock(lock) => Access::To(Verb::Fence, Locks::One(lock.as_str())),
            Filter::Prefix(prefix) => Access::To(Verb::Fence, Locks::Prefix(prefix)),
        }
    }

    fn select_events(filter: &Filter, _: &Rights, entry: &EntryEvents) -> Option<v1::FloorEntry> {
        let selected = entry.slots.iter().filter(|slot| filter.concerns(slot.lock.as_str()));
        let slots = collect_events(selected.map(convert::floor::slot));
        (!slots.is_empty()).then_some(v1::FloorEntry { index: entry.index, slots })
    }

    fn entries_message(incarnation: String, entries: Vec<v1::FloorEntry>) -> v1::WatchFloorsResponse {
        floors_message(watch_floors_response::Event::Entries(v1::FloorEntries { incarnation, entries }))
    }

    fn resync_message(reason: Reason) -> v1::WatchFloorsResponse {
        floors_message(watch_floors_response::Event::Resync(v1::Resync { reason: reason.into() }))
    }

    fn progress_message(position: v1::LogPosition, no_leader: bool) -> v1::WatchFloorsResponse {
        floors_message(watch_floors_response::Event::Progress(v1::FloorProgress {
            position: Some(position),
            disconnected: no_leader,
        }))
    }

    fn add_state(table: &LockTable, lock: &LockName, _: &Rights, states: &mut Vec<v1::SlotFloor>) -> usize {
        let mut bytes = 0;
        let slots = table.lock(lock).into_iter().flat_map(|lock| lock.slots.keys());
        for slot in slots {
            let state = FloorState::of(table, lock, *slot);
            // Clients assume this state for all slots that the snapshot doesn't contain.
            if state == FloorState::Open {
                continue;
            }
            let floor = SlotFloor { lock: lock.clone(), slot: *slot, state };
            let wire = convert::floor::slot(&floor);
            bytes += wire.lock.len() + wire.resources.iter().map(String::len).sum::<usize>() + SLOT_BYTES;
            states.push(wire);
        }
        bytes
    }

    fn snapshot_message(
        slots: Vec<v1::SlotFloor>,
        position: v1::LogPosition,
        last: bool,
    ) -> v1::WatchFloorsResponse {
        floors_message(watch_floors_response::Event::Snapshot(v1::FloorSnapshot {
            slots,
            position: Some(position),
            last,
        }))
    }
}

/// The approximate size of a slot in a message, in bytes, without the names of its lock and resources.
const SLOT_BYTES: usize = 40;

fn floors_message(message: watch_floors_response::Event) -> v1::WatchFloorsResponse {
    v1::WatchFloorsResponse { event: Some(message) }
}
