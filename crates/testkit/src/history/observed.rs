//! Checks that the calls agree with each other. This needs no log, so it also works for a release build, which writes no trace.
//!
//! It assumes that no admin ends a hold, and it can't see how long leases and lock-delays last in the cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use super::call::{Call, Hold, Told};
use super::safety::{check_overlaps, check_writes, is_same_slot};

/// What the calls show about one hold.
#[derive(Default)]
struct Known<'a> {
    grants: Vec<&'a Call>,
    /// The periods in which a client's local lease was valid, so the cluster must have kept the hold.
    uses: Vec<&'a Call>,
    /// The earliest time at which a client had learned that the hold was over.
    over_at: Option<Duration>,
}

type Holds<'a> = BTreeMap<&'a Hold, Known<'a>>;

pub(super) fn check(calls: &[Call]) -> Vec<String> {
    let holds = collect(calls);
    let mut errors = Vec::new();
    for (hold, known) in &holds {
        let is_exclusive = |call: &&Call| matches!(call.told, Told::Granted { shared: false, .. });
        if known.grants.len() > 1 && known.grants.iter().any(is_exclusive) {
            errors.push(format!("{hold:?} was issued twice (invariant 1)"));
        }
    }
    errors
        .extend(calls.iter().filter_map(|call| Some(format!("{}: {call:?}", contradiction(call, &holds)?))));
    check_overlaps(calls, &mut errors);
    check_writes(calls, &mut errors);
    errors
}

fn collect(calls: &[Call]) -> Holds<'_> {
    let mut holds = Holds::new();
    for call in calls {
        match &call.told {
            Told::Granted { hold, .. } => holds.entry(hold).or_default().grants.push(call),
            Told::Used { hold, .. } => holds.entry(hold).or_default().uses.push(call),
            Told::Checked { hold, is_current: false } => holds.entry(hold).or_default().end(call.end),
            _ => {}
        }
    }
    // A grant ends all holds of its slot that have lower tokens.
    let mut superseded: Option<(&Hold, Duration)> = None;
    for (hold, known) in holds.iter_mut().rev() {
        let newer = superseded.filter(|(other, _)| is_same_slot(other, hold)).map(|(_, at)| at);
        if let Some(at) = newer {
            known.end(at);
        }
        superseded = known.grants.iter().map(|grant| grant.end).chain(newer).min().map(|at| (*hold, at));
    }
    holds
}

impl Known<'_> {
    fn end(&mut self, at: Duration) {
        self.over_at = Some(self.over_at.map_or(at, |earlier| earlier.min(at)));
    }

    fn was_over_before(&self, time: Duration) -> bool {
        self.over_at.is_some_and(|at| at < time)
    }

    fn was_used_throughout(&self, call: &Call) -> bool {
        self.uses.iter().any(|used| used.start <= call.start && call.end <= used.end)
    }
}

/// Returns why other calls show that this one was told something wrong.
fn contradiction(call: &Call, holds: &Holds<'_>) -> Option<&'static str> {
    let was_over = |hold: &Hold, time| holds.get(hold).is_some_and(|known| known.was_over_before(time));
    match &call.told {
        Told::Granted { hold, .. } if was_over(hold, call.start) => {
            Some("the token is lower than one that was granted before (invariant 1)")
        }
        Told::Used { hold, .. } if was_over(hold, call.end) => {
            Some("a hold ended before its local lease (invariant 5)")
        }
        Told::Checked { hold, is_current: true } if was_over(hold, call.start) => {
            Some("a stale read: the hold had ended before the check (invariant 8)")
        }
        Told::Holders { lock, tokens } => {
            holds.iter().filter(|(hold, _)| hold.lock == *lock).find_map(|(hold, known)| {
                if tokens.contains(&hold.token) {
                    known.was_over_before(call.start).then_some("a stale read: this hold had ended")
                } else {
                    known.was_used_throughout(call).then_some("a stale read: a holder is missing")
                }
            })
        }
        _ => None,
    }
}
