//! `palisade why`: explains in sentences why a lock is unavailable, and how its last holds ended.

use std::time::Duration;

use clap::Args;
use palisade_client::Client;
use palisade_core::ids::{LockName, WallTime};
use palisade_proto::convert::common::wall_time;
use palisade_proto::v1;
use serde_json::json;

use super::history::{GAP, first_in_gap};
use crate::args::Globals;
use crate::cluster::endpoints::connect;
use crate::display::group::{Group, Subject};
use crate::display::incident_details::late_writes_of;
use crate::display::names::shown;
use crate::display::{columns, runs, view};
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::{Output, span};

/// `palisade why`
#[derive(Debug, Args)]
#[command(after_help = "Exit codes: 0 held, 1 not held, 3 no response in time.")]
pub(crate) struct WhyArgs {
    /// Name of the lock or `palisade shards` group
    pub(crate) name: String,
}

/// The number of previous holds to show.
const HOLDS: u32 = 5;

/// Prints the explanation. The exit codes are the same as those of `palisade who`.
pub(crate) async fn run(globals: &Globals, arguments: &WhyArgs) -> Result<Exit, Failure> {
    let name = LockName::new(&arguments.name).map_err(|error| Failure::new(Exit::USAGE, error))?;
    let client = connect(globals).await?;
    match Subject::read(&client, &name).await? {
        Subject::Lock(lock, group) => explain_lock(globals, &client, &name, &lock, group.as_ref()).await,
        Subject::Group(group, lock) => {
            let history = match lock {
                Some(_) => client.history(&name, HOLDS, 0).await?,
                None => v1::GetHistoryResponse::default(),
            };
            let why = group.sentences();
            let lock = lock.unwrap_or_else(|| group.shards.clone());
            let document = json!({ "why": why, "lock": lock, "history": history, "group": group });
            let output = Output::new(globals);
            let damage = late_writes_of(&client, &group.shards.name, output).await?;
            output.print(|_| damage + &text(why, group.details()), &document)?;
            Ok(exit(&group.shards))
        }
    }
}

async fn explain_lock(
    globals: &Globals,
    client: &Client,
    name: &LockName,
    lock: &v1::Lock,
    group: Option<&Group>,
) -> Result<Exit, Failure> {
    let history = client.history(name, HOLDS, 0).await?;
    let job = runs::of_lock(client, name, lock).await?;
    let mut why = sentences(lock);
    why.extend(runs::sentence(&job));
    why.extend(runs::schedule_sentence(&job));
    why.extend(group.map(Group::sentences).unwrap_or_default());
    let (title, mut details) = match runs::lines(&job) {
        lines if lines.is_empty() => ("Last holds:", hold_lines(&history, lock)),
        lines => ("Last keys:", lines),
    };
    if !details.is_empty() {
        details.insert(0, title.to_owned());
    }
    let document = json!({ "why": why, "lock": lock, "history": history, "group": group, "job": job });
    let output = Output::new(globals);
    let damage = late_writes_of(client, name.as_str(), output).await?;
    output.print(|_| damage + &text(why, details), &document)?;
    Ok(exit(lock))
}

fn hold_lines(history: &v1::GetHistoryResponse, lock: &v1::Lock) -> Vec<String> {
    let mut lines: Vec<String> = history.holds.iter().map(hold_line).collect();
    let may_be_forgotten = history.lost_known_after.max(history.others_known_after) > 0;
    let are_all_gone = lines.is_empty() && lock.previous.is_some() && may_be_forgotten;
    if let Some(line) = first_in_gap(history, history.holds.iter()).or(are_all_gone.then_some(0)) {
        lines.insert(line, format!("  {GAP}"));
    }
    lines
}

fn text(sentences: Vec<String>, details: Vec<String>) -> String {
    sentences.into_iter().map(columns::sentence).chain(details).collect::<Vec<_>>().join("\n")
}

fn exit(lock: &v1::Lock) -> Exit {
    if view::is_held(lock) { Exit::OK } else { Exit::NO }
}

/// Returns the current state, with one fact in each sentence.
fn sentences(lock: &v1::Lock) -> Vec<String> {
    let mut sentences: Vec<String> = lock.slots.iter().map(|slot| slot_sentence(lock, slot)).collect();
    // If the API lists no slot, all slots are free.
    if sentences.is_empty() {
        sentences.push(format!("{} is free.", shown(&lock.name)));
    }
    if let Some(first) = lock.queue.first() {
        let others = match lock.queue.len() - 1 {
            0 => String::new(),
            1 => "; one more waits behind it".to_owned(),
            more => format!("; {more} more wait behind it"),
        };
        let (next, waited) = (view::client(&first.client), view::ago(first.enqueued_at_us));
        sentences.push(format!("{next} is next: it has waited for {waited}{others}."));
    }
    if let Some(previous) = &lock.previous {
        let how = match previous.ended() {
            v1::EndReason::Expired => "lost it because its lease expired".to_owned(),
            v1::EndReason::Released => "released it".to_owned(),
            v1::EndReason::Closed => "closed its session".to_owned(),
            _ => format!("lost it ({})", view::ended(previous.ended).unwrap_or("ended")),
        };
        let (who, ago) = (view::client(&previous.client), view::ago(previous.ended_at_us));
        sentences.push(format!("Before, {who} held it under token {} and {how} {ago} ago.", previous.token));
    }
    sentences
}

fn slot_sentence(lock: &v1::Lock, slot: &v1::Slot) -> String {
    let name =
        if lock.capacity > 1 { format!("{}[{}]", shown(&lock.name), slot.slot) } else { shown(&lock.name) };
    if let Some(held) = &slot.held {
        let holders: Vec<&str> = held.holders.iter().map(|holder| view::client(&holder.client)).collect();
        let lease = match held.lease_remaining_ms {
            // The remaining time is unknown.
            0 => String::new(),
            remaining => format!(" Its lease ends in {} unless it is renewed.", view::millis(remaining)),
        };
        return format!(
            "{name} is held by {} under token {} since {}, for {}.{lease}",
            holders.join(", "),
            held.token,
            wall_time(WallTime(held.begun_at_us)),
            view::ago(held.begun_at_us)
        );
    }
    if let Some(delay) = &slot.lock_delay {
        let remaining = match delay.remaining_ms {
            // The remaining time is unknown.
            0 => String::new(),
            remaining => format!(" for another {}", view::millis(remaining)),
        };
        return format!(
            "{name} is in lock-delay{remaining}: the holder of token {} lost it instead of releasing it and may \
             still write. The lock-delay is {}.",
            delay.ended_token,
            view::millis(delay.delay_ms)
        );
    }
    format!("{name} is free.")
}

fn hold_line(hold: &v1::EndedHold) -> String {
    let held = span(Duration::from_micros(hold.ended_at_us.saturating_sub(hold.granted_at_us)));
    let (who, how) = (view::client(&hold.client), view::ended(hold.ended).unwrap_or("ended"));
    format!("  token {}  {who} held it for {held}, {how} {} ago", hold.token, view::ago(hold.ended_at_us))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lock(slot: v1::Slot) -> v1::Lock {
        let waiter = v1::Waiter { client: "worker-c".into(), ..v1::Waiter::default() };
        v1::Lock {
            name: "orders".into(),
            capacity: 1,
            slots: vec![slot],
            queue: vec![waiter.clone(), waiter],
            previous: Some(v1::PreviousHold {
                client: "worker-a".into(),
                token: 33,
                ended: v1::EndReason::Expired.into(),
                ..v1::PreviousHold::default()
            }),
            ..v1::Lock::default()
        }
    }

    #[test]
    fn a_lock_delay_is_explained_with_the_queue() {
        let delay = v1::ActiveDelay {
            ended_token: 33,
            delay_ms: 15_000,
            remaining_ms: 8_000,
            ..v1::ActiveDelay::default()
        };
        let text = sentences(&lock(v1::Slot { lock_delay: Some(delay), ..v1::Slot::default() }));
        let delayed = "orders is in lock-delay for another 8.0s: the holder of token 33 ";
        assert!(text[0].starts_with(delayed), "{text:?}");
        assert!(text[1].starts_with("worker-c is next: it has waited for "), "{text:?}");
        assert!(text[1].ends_with("; one more waits behind it."), "{text:?}");
        let before = "Before, worker-a held it under token 33 and lost it because its lease expired ";
        assert!(text[2].starts_with(before), "{text:?}");
    }

    #[test]
    fn a_held_lock_is_explained_with_its_lease() {
        let holder = v1::Holder { client: "worker-b".into(), ..v1::Holder::default() };
        let held = v1::HeldSlot {
            token: 34,
            holders: vec![holder],
            lease_remaining_ms: 6_100,
            ..v1::HeldSlot::default()
        };
        let text = sentences(&lock(v1::Slot { held: Some(held), ..v1::Slot::default() }));
        assert!(text[0].starts_with("orders is held by worker-b under token 34 since 1970-01-01T00:00:00Z"));
        assert!(text[0].ends_with("Its lease ends in 6.1s unless it is renewed."), "{text:?}");
        assert_eq!(sentences(&v1::Lock { name: "idle".into(), ..v1::Lock::default() }), ["idle is free."]);
    }
}
