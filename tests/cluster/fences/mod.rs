//! Tests the fences of resources against real nodes: floor watches, early fencing, the fetching of keys, and reports of
//! rejected writes.
//!
//! A floor is the lowest token that can still be valid for a lock. A resource that watches floors rejects a stale holder as
//! soon as its lease has expired, even before a newer holder has written.

mod ahead;
mod by_rpc;
mod cut_off;
mod expiry;
mod keys;
mod reconnect;
mod rejections;

use std::time::Duration;

use palisade_client::{FloorWatch, WatchedFloor};
use palisade_core::ids::{ClusterId, LockPrefix, Slot};
use palisade_core::token::Token;
use palisade_fence::adapters::memory::MemoryResource;
use palisade_fence::error::FenceError;
use palisade_fence::fence::{Fence, Floor, Scope};
use palisade_fence::trusted::TrustedToken;
use palisade_testkit::live::{Live, Raw, WAIT, acquire, name, open_session};

/// The shortest lease.
const TTL: Duration = Duration::from_secs(2);

fn prefix(text: &str) -> LockPrefix {
    LockPrefix::new(text).unwrap()
}

/// Returns the last known floor of slot 0, even if the watch has lost its node.
fn floor(floor_watch: &FloorWatch, lock: &str) -> Option<u64> {
    match floor_watch.floor(&name(lock), Slot(0)) {
        WatchedFloor::Known(floor) | WatchedFloor::Lost(floor) => Some(floor.get()),
        WatchedFloor::Unknown => None,
    }
}

/// A resource that watches floors and remembers the tokens of its writes.
struct Orders {
    lock: String,
    fence: Fence<MemoryResource<Vec<u64>>>,
}

impl Orders {
    fn new(lock: &str, floor_watch: FloorWatch) -> Self {
        let floor = move |lock: &_, slot| match floor_watch.floor(lock, slot) {
            WatchedFloor::Known(floor) | WatchedFloor::Lost(floor) => Floor::Known(floor),
            WatchedFloor::Unknown => Floor::Required,
        };
        // `write` passes a `TrustedToken`, which has no cluster ID to compare. So any ID works here.
        let scope = Scope::new(ClusterId([1; 16]), name(lock));
        let fence = Fence::new(MemoryResource::new(Vec::new()), scope).with_floors(floor);
        Self { lock: lock.to_owned(), fence }
    }

    /// Writes with this token.
    fn write(&self, token: u64) -> Result<(), FenceError> {
        let holder = TrustedToken::exclusive(name(&self.lock), Token::new(token).unwrap());
        self.fence.write(&holder, |written| {
            written.push(token);
            Ok(())
        })
    }

    fn rejects(&self, token: u64) -> bool {
        self.write(token).is_err_and(|error| error.is_stale())
    }
}

/// Acquires a lock with this lock-delay, in a session that gets no keepalives. Returns the token.
async fn hold_and_forget(live: &Live, raw: &mut Raw, node: usize, lock: &str, lock_delay: Duration) -> u64 {
    let session = open_session(live.channel(node), TTL, "forgotten").await;
    raw.bind(&session).await;
    let mut request = acquire(1, lock, WAIT);
    request.locks[0].lock_delay_ms = Some(u64::try_from(lock_delay.as_millis()).unwrap());
    raw.granted(session.id, request).await.parts[0].token
}
