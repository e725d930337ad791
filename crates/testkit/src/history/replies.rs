//! Checks that each reply was true at some moment between the start and the end of its call. The log orders these moments, so
//! this shows that the history is linearizable, without a search for an order.

use palisade_core::ids::LogIndex;
use palisade_core::reply::EndReason;

use super::call::{Call, Hold, Told, WatchedEvent};
use super::timeline::{Held, Timeline, Window};

type Checked = Result<(), &'static str>;

fn require(condition: bool, otherwise: &'static str) -> Checked {
    if condition { Ok(()) } else { Err(otherwise) }
}

pub(super) fn check(call: &Call, timeline: &Timeline) -> Checked {
    let window = timeline.window(call.start, call.end);
    // The first entry of the window was there before the call, so the call can't have written it.
    let is_during_call = |index: LogIndex| index > *window.start() && index <= *window.end();
    let any = |hold: &Hold, fits: &dyn Fn(&Held) -> bool| timeline.holders_of(hold).any(fits);
    match &call.told {
        Told::Granted { hold, shared, checkpoint } => {
            let is_it = |held: &Held| {
                held.shared == *shared && is_during_call(held.requested) && is_during_call(held.granted)
            };
            require(any(hold, &|_| true), "the log has lost a confirmed grant (invariant 2)")?;
            require(any(hold, &is_it), "the grant was for another request (invariant 3)")?;
            let is_notified = |held: &Held| is_it(held) && !held.is_unnotified;
            require(
                any(hold, &is_notified),
                "a grant that its client received had no lock-delay (invariant 6)",
            )?;
            let inherited =
                |held: &Held| *shared || checkpoint.as_ref().is_none_or(|text| *text == held.inherited);
            require(any(hold, &inherited), "the grant has a wrong checkpoint")
        }
        Told::Busy { lock } => require(
            timeline.states(lock, &window).iter().any(|state| state.is_busy),
            "the lock was free during the whole call",
        ),
        Told::Holders { lock, tokens } => {
            let was_true = timeline.states(lock, &window).iter().any(|state| state.tokens == *tokens);
            require(was_true, "a stale read: the lock never had these holders during the call")
        }
        Told::Renewed { hold, .. } | Told::Checked { hold, is_current: true } => require(
            any(hold, &|held| held.is_current_within(&window)),
            "a stale read: the hold was not current at any time of the call (invariant 8)",
        ),
        Told::Checked { hold, is_current: false } => require(
            !any(hold, &|held| held.is_current_throughout(&window)),
            "the hold was current during the whole call (invariant 8)",
        ),
        Told::Saved { hold, checkpoint } => require(
            any(hold, &|held| {
                held.saved.iter().any(|(index, text)| is_during_call(*index) && text == checkpoint)
            }),
            "the log has lost a confirmed checkpoint",
        ),
        Told::Released { hold } => {
            let by_holder =
                |how| matches!(how, EndReason::Released | EndReason::Cancelled | EndReason::Closed);
            let is_it =
                |held: &Held| held.end.is_some_and(|(index, how)| is_during_call(index) && by_holder(how));
            require(any(hold, &is_it), "the log has no such release during the call")
        }
        Told::Revoked { hold, is_confirmed: true } => require(
            any(hold, &|held| {
                held.was_revoked() && held.end.is_some_and(|(index, _)| index <= *window.end())
            }),
            "the hold has outlived its confirmed break",
        ),
        Told::Watched { after, up_to, events } => check_watch(*after..*up_to, events, timeline),
        Told::Snapshot { position, holds } => check_snapshot(*position, holds, timeline, &window),
        Told::Revoked { is_confirmed: false, .. }
        | Told::Used { .. }
        | Told::Wrote { .. }
        | Told::Unknown { .. } => Ok(()),
    }
}

/// `moved` excludes its start and includes its end.
fn check_watch(moved: std::ops::Range<u64>, events: &[WatchedEvent], timeline: &Timeline) -> Checked {
    require(moved.start <= moved.end, "the watch has moved backward")?;
    let count_up_to = |position| timeline.events.partition_point(|event| event.position <= position);
    let mut expected: Vec<_> =
        timeline.events[count_up_to(moved.start)..count_up_to(moved.end)].iter().collect();
    // The order within an entry isn't specified.
    let mut events: Vec<_> = events.iter().collect();
    expected.sort();
    events.sort();
    require(events == expected, "the watch has missed, repeated or invented an event")
}

fn check_snapshot(position: u64, holds: &[Hold], timeline: &Timeline, window: &Window) -> Checked {
    let index = LogIndex(position.saturating_sub(timeline.base.get()));
    let current = timeline.holds().filter(|(_, held)| held.is_current_within(&(index..=index)));
    let (mut expected, mut holds): (Vec<_>, Vec<_>) =
        (current.map(|(hold, _)| hold).collect(), holds.iter().collect());
    expected.dedup();
    holds.sort();
    require(holds == expected, "the snapshot of the watch differs from the state at its position")?;
    // Entries without a command, such as changes of the members, aren't in the timeline.
    let later = timeline.times.iter().find(|(other, _)| other > window.end());
    require(later.is_none_or(|(later, _)| index < *later), "the snapshot of the watch is from the future")
}
