//! A client that watches all locks during the whole run.

use std::time::Duration;

use palisade_client::WatchUpdate;
use palisade_client::v1::lock_event::Kind;
use palisade_proto::convert::watch::{Filter, From};
use tokio::time::timeout;

use super::actor::Actor;
use super::reader::holds_of;
use crate::history::{Hold, Told, WatchedEvent};
use crate::sim::machine::{Outcome, now};

pub(super) async fn run(actor: Actor) -> Outcome {
    let client = actor.connect()?;
    let mut watch = client.watch(Filter::Prefix(String::new()), From::Snapshot);
    // This isn't taken from the watch, so that a jump of its position can't hide a gap.
    let mut after = 0;
    while actor.continues() {
        let start = now();
        let Ok(Ok(update)) = timeout(Duration::from_secs(10), watch.next()).await else {
            actor.unknown(start, "watch");
            actor.pause(50, 200).await;
            continue;
        };
        let up_to = watch.position().ok_or("a watch has an update, but no position")?.index;
        let told = match update {
            WatchUpdate::Snapshot { locks, .. } => {
                Told::Snapshot { position: up_to, holds: locks.iter().flat_map(holds_of).collect() }
            }
            WatchUpdate::Progress => Told::Watched { after, up_to, events: Vec::new() },
            WatchUpdate::Entry(entry) => {
                let events = entry
                    .events
                    .into_iter()
                    .filter(|event| matches!(event.kind(), Kind::Granted | Kind::HoldEnded));
                let events = events.map(|event| WatchedEvent {
                    position: entry.index,
                    is_grant: event.kind() == Kind::Granted,
                    hold: Hold { lock: event.lock, slot: event.slot, token: event.token },
                });
                Told::Watched { after, up_to, events: events.collect() }
            }
        };
        actor.told(start, told);
        after = up_to;
        if actor.dice.one_in(100) {
            watch.move_on();
        }
    }
    Ok(())
}
