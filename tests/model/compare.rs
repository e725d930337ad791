//! Compares the lock table (`table`) with the reference implementation (`model`). `check_all` runs after each log entry.
//! `check_claims`, `check_views` and `check_pages` run once, at the end of a test case.

use std::collections::BTreeSet;

use palisade_core::command::{Command, HoldOptions};
use palisade_core::history::{EndedHold, Successor};
use palisade_core::ids::{LockName, Slot};
use palisade_core::lock::SlotState;
use palisade_core::mode::Mode;
use palisade_core::reply::{EndReason, Refusal, Reply};
use palisade_core::session::{AcquisitionState, ProgressReports};
use palisade_core::table::{CheckResult, ClaimedHold, HoldView, SlotView};
use palisade_core::token::Token;
use palisade_testkit::model::{ExpectedResult, State};
use proptest::prelude::*;
use proptest::test_runner::TestCaseError;

use super::commands::lock;
use super::property::{Checked, Run};
use super::steps::LOCKS;

/// Higher than the number of slots of any lock in the test.
const SLOTS: u32 = 5;

fn locks() -> impl Iterator<Item = LockName> {
    (0..LOCKS.len() as u8).map(lock)
}

impl Run {
    pub(super) fn check_all(&mut self) -> Checked {
        for name in locks() {
            self.check_lock(&name)?;
            for slot in (0..SLOTS).map(Slot) {
                self.check_slot(&name, slot)?;
            }
        }
        prop_assert_eq!(self.table.lock_count(), self.model.locks().len());
        self.check_sessions()?;
        self.check_cluster()?;
        self.check_history()
    }

    fn check_lock(&self, name: &LockName) -> Checked {
        let lock = self.table.lock(name);
        let queue = lock.map(|lock| lock.queue.iter().map(|(_, id)| id).collect::<Vec<_>>());
        prop_assert_eq!(queue.unwrap_or_default(), self.model.waiters(name), "wrong waiters of {}", name);
        let capacity = self.model.capacity(name).map(|capacity| (capacity.slots, capacity.set));
        let actual = lock.map(|lock| (lock.capacity, lock.capacity_set));
        prop_assert_eq!(actual, capacity, "wrong capacity of {}", name);
        let busy = lock.map(|lock| lock.slots.keys().copied().collect::<Vec<_>>());
        prop_assert_eq!(busy.unwrap_or_default(), self.model.busy(name), "wrong busy slots of {}", name);
        Ok(())
    }

    fn check_slot(&mut self, name: &LockName, slot: Slot) -> Checked {
        let state = self.table.lock(name).and_then(|lock| lock.slots.get(&slot));
        let tenure = state.and_then(SlotState::tenure);
        let holders = self.model.holders(name, slot).iter().map(|request| request.id).collect::<Vec<_>>();
        let actual: Vec<_> = tenure.iter().flat_map(|tenure| tenure.holders.keys().copied()).collect();
        prop_assert_eq!(actual, holders, "wrong holders of slot {} of {}", slot, name);
        let held = tenure.map(|tenure| (tenure.mode, tenure.token));
        prop_assert_eq!(held, self.model.tenure(name, slot), "wrong tenure of slot {} of {}", slot, name);
        let delay = match state {
            Some(SlotState::Delayed(delay)) => {
                let confirmed: Vec<_> = delay.confirmed.iter().cloned().collect();
                let rest = (delay.ended, delay.resources.clone(), confirmed);
                Some((delay.began, delay.delay, rest))
            }
            _ => None,
        };
        let expected = self.model.delay(name, slot).map(|delay| {
            let mut confirmed = delay.confirmed.clone();
            confirmed.sort();
            let rest = (delay.ended, delay.resources.clone(), confirmed);
            (delay.began, delay.delay, rest)
        });
        prop_assert_eq!(delay, expected, "wrong lock-delay of slot {} of {}", slot, name);
        let memory = self.table.slot_memory(name, slot);
        prop_assert_eq!(
            memory,
            self.model.slots.get(name, slot),
            "wrong last holder or checkpoint of slot {} of {}",
            slot,
            name
        );
        self.check_token(name, slot, held.map(|(mode, token)| (token, mode)))
    }

    /// Checks that each new tenure of a slot has a higher token. This doesn't depend on the reference.
    fn check_token(&mut self, name: &LockName, slot: Slot, held: Option<(Token, Mode)>) -> Checked {
        let last = self.tenures.get_mut(&(name.clone(), slot));
        match (held, last) {
            (None, Some((_, _, has_ended))) => *has_ended = true,
            (None, None) => {}
            (Some((token, mode)), last) => {
                if let Some((before, mode_before, has_ended)) = last {
                    let goes_on = token == *before && mode == *mode_before && !*has_ended;
                    prop_assert!(
                        goes_on || token > *before,
                        "wrong token {} of {} after {}",
                        token,
                        name,
                        before
                    );
                }
                self.tenures.insert((name.clone(), slot), (token, mode, false));
            }
        }
        Ok(())
    }

    fn check_sessions(&self) -> Checked {
        let mut live = 0;
        for known in self.model.sessions.iter().filter(|session| session.end.is_none()) {
            live += 1;
            let Some(session) = self.table.session(known.id) else {
                return Err(TestCaseError::fail(format!(
                    "wrong state of session {}: it is missing",
                    known.id
                )));
            };
            let actual = (session.first_incomplete, session.last_command, session.highest, session.ticks);
            let expected = (known.first_incomplete, known.last_command, known.highest, known.ticks);
            prop_assert_eq!(actual, expected, "wrong counters of session {}", known.id);
        }
        prop_assert_eq!(self.table.session_count(), live);
        for request in self.model.requests.iter().filter(|request| request.is_open()) {
            let session = self.table.session(request.id.session);
            let Some(actual) = session.and_then(|session| session.acquisitions.get(request.id.number)) else {
                return Err(TestCaseError::fail(format!("wrong state of {}: it is missing", request.id)));
            };
            let metadata = (&actual.options.metadata, actual.metadata_revision);
            let expected = (&request.metadata, request.metadata_revision);
            prop_assert_eq!(metadata, expected, "wrong metadata of {}", request.id);
            let grant = (request.state == State::Holds).then(|| self.model.grant_of(request));
            prop_assert_eq!(self.table.grant(request.id), grant, "wrong grant of {}", request.id);
            let reports = match &actual.state {
                AcquisitionState::Holding { reports, .. } => (reports.first, reports.last, reports.number),
                _ => (None, None, 0),
            };
            prop_assert_eq!(reports, request.reports, "wrong progress reports of {}", request.id);
        }
        Ok(())
    }

    fn check_cluster(&self) -> Checked {
        let (table, model) = (&self.table, &self.model);
        let actual = (table.ticks(), table.header().version, &table.header().limits);
        let expected = (model.ticks, model.version, &model.limits);
        prop_assert_eq!(actual, expected, "wrong settings");
        let rules: Vec<_> = table.delay_rules().iter().map(|(a, b)| (a.clone(), b.clone())).collect();
        let mut expected = model.rules.clone();
        expected.sort_by(|a, b| a.0.cmp(&b.0));
        prop_assert_eq!(rules, expected, "wrong delay rules");
        Ok(())
    }

    fn check_history(&self) -> Checked {
        let history = self.table.history();
        let past = &self.model.past;
        prop_assert!(history.expired().eq(&past.lost.holds), "wrong history of expired holds");
        prop_assert!(history.others().eq(&past.others.holds), "wrong history of released holds");
        let known_after = (history.expired_known_after(), history.others_known_after());
        prop_assert_eq!(known_after, (past.lost.known_after, past.others.known_after));
        Ok(())
    }

    /// Checks that the pages of each lock's history have all remembered holds, the newest first.
    pub(super) fn check_pages(&self) -> Checked {
        for name in locks() {
            let past = &self.model.past;
            let both = past.lost.holds.iter().chain(&past.others.holds);
            let mut expected: Vec<_> = both.filter(|hold| hold.lock == name).cloned().collect();
            expected.sort_by_key(|hold| std::cmp::Reverse(hold.number));
            let mut actual = Vec::new();
            loop {
                let before = actual.last().map(|hold: &EndedHold| hold.number);
                let page = self.table.history().of_lock(&name, before, 2);
                actual.extend(page.holds);
                if !page.more {
                    break;
                }
            }
            prop_assert_eq!(&actual, &expected, "wrong history of {}", &name);
            let [lost, others] = self.table.history().gaps_of(&name);
            for hold in past.all.iter().filter(|hold| hold.lock == name && !actual.contains(hold)) {
                let gap = if hold.loss.is_some() { lost } else { others };
                let is_in_gap = hold.end <= gap.end;
                prop_assert!(is_in_gap, "{:?} is forgotten, but the gap is {:?}", hold, gap);
            }
        }
        self.check_successors()
    }

    /// Checks that each incident names the true next holder, or says that it doesn't know.
    fn check_successors(&self) -> Checked {
        let past = &self.model.past;
        let lost: Vec<&EndedHold> = past.lost.holds.iter().collect();
        for (hold, successor) in lost.iter().zip(self.table.history().successors_of(&lost)) {
            let is_later = |other: &&EndedHold| {
                (&other.lock, other.slot) == (&hold.lock, hold.slot) && other.token > hold.token
            };
            let expected = past.all.iter().filter(is_later).min_by_key(|later| later.token);
            let expected = expected.map(|next| (next.token, next.acquisition));
            match successor {
                Successor::Ended(next) => {
                    prop_assert_eq!(Some((next.token, next.acquisition)), expected, "wrong next holder")
                }
                Successor::NotEnded => prop_assert_eq!(None, expected, "wrong next holder"),
                Successor::Forgotten => prop_assert!(!past.with_known_successor.contains(&hold.number)),
            }
        }
        Ok(())
    }

    /// Checks the views that the API returns.
    pub(super) fn check_views(&self) -> Checked {
        for name in locks() {
            let view = self.table.view(&name);
            let queue: Vec<_> = view.queue.iter().map(|waiter| waiter.acquisition).collect();
            prop_assert_eq!(queue, self.model.waiters(&name), "wrong waiters in the view of {}", &name);
            let rule = self.model.rule(&name).cloned();
            prop_assert_eq!(view.delay_rule, rule, "wrong delay rule in the view of {}", &name);
            for (slot, checkpoint) in view.checkpoints {
                let saved = self.model.slots.get(&name, slot).and_then(|memory| memory.checkpoint.clone());
                prop_assert_eq!(Some(checkpoint), saved, "wrong checkpoint in the view of {}", &name);
            }
            let busy = self.model.busy(&name);
            prop_assert_eq!(view.slots.len(), busy.len(), "wrong number of slots in the view of {}", &name);
            for (shown, slot) in view.slots.iter().zip(busy) {
                let holders = self.model.holders(&name, slot);
                let expected = holders.iter().filter_map(|request| {
                    let holder = self.model.view(request, request.holds_slot(&name, slot)?);
                    let metadata = request.metadata.clone();
                    let (first, last, number) = request.reports;
                    Some(HoldView {
                        holder,
                        options: HoldOptions { metadata, ..request.options() },
                        reports: ProgressReports { first, last, number },
                    })
                });
                let expected: Vec<_> = expected.collect();
                match shown {
                    SlotView::Held { slot: at, holders, .. } => {
                        prop_assert_eq!(
                            (*at, holders),
                            (slot, &expected),
                            "wrong holders in the view of {}",
                            &name
                        );
                    }
                    SlotView::Delayed { slot: at, delay } => {
                        let began = self.model.delay(&name, slot).map(|delay| delay.began);
                        prop_assert_eq!(
                            (*at, Some(delay.began)),
                            (slot, began),
                            "wrong lock-delay in the view"
                        );
                    }
                }
            }
        }
        Ok(())
    }

    /// Asks the table whether each hold of this test case is current. Also asks about made-up holds that differ in one field.
    /// A `claim` here is the hold that a caller asks about, not a fence's claim of a high-water mark.
    pub(super) fn check_claims(&self) -> Checked {
        for claim in &self.past.grants {
            self.check_claim(claim)?;
            for number in 0..4 {
                let mut acquisition = claim.acquisition;
                acquisition.number.0 = number;
                self.check_claim(&ClaimedHold { acquisition, ..claim.clone() })?;
            }
            for mode in [Mode::Exclusive, Mode::Shared] {
                self.check_claim(&ClaimedHold { mode, ..claim.clone() })?;
            }
            self.check_claim(&ClaimedHold { lock: lock(1), ..claim.clone() })?;
            self.check_claim(&ClaimedHold { slot: Slot(1), ..claim.clone() })?;
            let later = Token::new(claim.token.get() + 1).expect("a token");
            self.check_claim(&ClaimedHold { token: later, ..claim.clone() })?;
        }
        Ok(())
    }

    fn check_claim(&self, claim: &ClaimedHold) -> Checked {
        let expected = self.model.expected_result(claim);
        let remembered = self.model.is_remembered(claim.acquisition)
            && !self.model.has_part_that_ended_early(claim.acquisition);
        let result = self.table.check(claim);
        let token = self.model.tenure(&claim.lock, claim.slot).map(|(_, token)| token);
        let delayed = self.model.delay(&claim.lock, claim.slot).is_some();
        let is_correct = match (&expected, result) {
            (ExpectedResult::Current, result) => result == CheckResult::Current,
            (_, CheckResult::Current) => false,
            (ExpectedResult::Ended(how), CheckResult::Ended { ended, superseded_by, in_lock_delay }) => {
                // The table may answer `Forgotten` only for a request whose result it may have dropped.
                let is_right_reason = ended == *how || (ended == EndReason::Forgotten && !remembered);
                is_right_reason
                    && superseded_by == token.filter(|now| *now > claim.token)
                    && in_lock_delay == delayed
            }
            (ExpectedResult::Ended(_), CheckResult::NeverGranted) => false,
            (ExpectedResult::Never, CheckResult::NeverGranted) => true,
            // A table that has forgotten the holds of a request can't know that this one never existed.
            (ExpectedResult::Never, CheckResult::Ended { ended, .. }) => {
                !remembered || (ended == EndReason::Forgotten && self.model.ended_after_holding(claim))
            }
        };
        prop_assert!(is_correct, "wrong check result {:?} for {:?}, expected {:?}", result, claim, expected);
        Ok(())
    }

    /// Checks that the cycle of a reported deadlock isn't empty, and contains each task only once.
    pub(super) fn check_cycle(&self, command: &Command, reply: &Reply) -> Checked {
        let Reply::Refused(Refusal::WouldDeadlock(cycle)) = reply else { return Ok(()) };
        prop_assert!(!cycle.steps.is_empty(), "wrong deadlock for {:?}: it has no steps", command);
        let mut seen = BTreeSet::new();
        for step in &cycle.steps {
            let first = seen.insert((step.acquisition.session, step.task.clone()));
            prop_assert!(first, "wrong deadlock for {:?}: it contains a task twice", command);
        }
        Ok(())
    }
}
