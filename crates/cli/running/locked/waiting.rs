//! Shows on the terminal who holds the lock that `palisade lock` is waiting for.

use std::future::pending;
use std::io::{self, IsTerminal};
use std::time::Duration;

use palisade_client::Client;
use palisade_core::ids::SessionId;
use palisade_proto::v1;
use tokio::time::sleep;

use super::LockPlan;
use crate::args::Globals;
use crate::display::status_line::StatusLine;
use crate::display::view;

/// Time before the line appears. If the lock is granted sooner, nothing is shown.
const FIRST_AFTER: Duration = Duration::from_millis(300);
/// Time between two updates of the line.
const INTERVAL: Duration = Duration::from_secs(1);

/// Keeps one line on stderr up to date. Dropping the future clears the line. Without a terminal, it shows nothing.
pub(super) async fn show(globals: &Globals, client: &Client, plan: &LockPlan<'_>, session: SessionId) -> ! {
    if globals.quiet || !io::stderr().is_terminal() {
        pending::<!>().await;
    }
    sleep(FIRST_AFTER).await;
    let line = StatusLine;
    loop {
        // If several locks are requested, the line shows the first one that isn't free.
        for (name, _) in &plan.parts {
            // If no node responds, the previous text stays on the screen.
            if let Ok(lock) = client.get_lock(name).await
                && let Some(text) = describe(&lock, session.0)
            {
                line.replace(&text);
                break;
            }
        }
        sleep(INTERVAL).await;
    }
}

/// Returns who holds the first of the requested locks that isn't free, as in `nightly is held by worker-a for 3.0s`.
pub(super) async fn obstacle(client: &Client, plan: &LockPlan<'_>) -> Option<String> {
    for (name, _) in &plan.parts {
        if let Some(reason) = reason(&client.get_lock(name).await.ok()?) {
            return Some(format!("{name} is {reason}"));
        }
    }
    None
}

/// Returns why a lock isn't free. Returns `None` if no slot is held or in lock-delay.
fn reason(lock: &v1::Lock) -> Option<String> {
    lock.slots.iter().find_map(|slot| {
        let holder = slot.held.as_ref().and_then(|held| held.holders.first());
        if let Some(holder) = holder {
            let (client, time) = (view::client(&holder.client), view::ago(holder.granted_at_us));
            return Some(format!("held by {client} for {time}"));
        }
        let delay = slot.lock_delay.as_ref()?;
        Some(format!("in lock-delay for {} more", view::millis(delay.remaining_ms)))
    })
}

/// Returns why a session must wait for a lock.
fn describe(lock: &v1::Lock, session: u64) -> Option<String> {
    let (name, reason) = (&lock.name, reason(lock)?);
    let index = lock.queue.iter().position(|waiter| waiter.session == session);
    let position = index.map(|index| format!("position {}, ", index + 1)).unwrap_or_default();
    Some(format!("palisade: waiting for {name}, {position}{reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_shows_the_holder_and_the_queue_position() {
        let holder = v1::Holder { client: "worker-a".into(), ..v1::Holder::default() };
        let held = v1::HeldSlot { holders: vec![holder], ..v1::HeldSlot::default() };
        let waiter = |session| v1::Waiter { session, ..v1::Waiter::default() };
        let lock = v1::Lock {
            name: "nightly".into(),
            slots: vec![v1::Slot { held: Some(held), ..v1::Slot::default() }],
            queue: vec![waiter(7), waiter(8)],
            ..v1::Lock::default()
        };
        let text = describe(&lock, 8).unwrap();
        assert!(
            text.starts_with("palisade: waiting for nightly, position 2, held by worker-a for "),
            "{text}"
        );
    }

    #[test]
    fn line_shows_the_remaining_lock_delay() {
        let delay = v1::ActiveDelay { remaining_ms: 8_000, ..v1::ActiveDelay::default() };
        let slot = v1::Slot { lock_delay: Some(delay), ..v1::Slot::default() };
        let lock = v1::Lock { name: "nightly".into(), slots: vec![slot], ..v1::Lock::default() };
        let text = "palisade: waiting for nightly, in lock-delay for 8.0s more";
        assert_eq!(describe(&lock, 8).as_deref(), Some(text));
    }
}
