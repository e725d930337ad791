//! Handles the results of the lease clock's own proposals.

use palisade_core::command::{Command, Expiry};
use palisade_host::Moment;

use super::LeaseClock;
use super::clock::RETRY_FAILED;
use super::timers::Key;

impl LeaseClock {
    /// Makes a command due again soon, because it wasn't committed or its outcome is unknown. If it is an expiry, its
    /// sessions remain unable to renew, because the log may contain the command.
    pub(crate) fn failed(&mut self, now: Moment, command: &Command) {
        self.retry(now, command, false);
    }

    /// Handles a command of the lease clock that was committed and applied. An expiry has no effect if another command of the
    /// session overtook it on the way to the log. The session then still exists, and this function allows it to renew again.
    pub(crate) fn committed(&mut self, now: Moment, command: &Command) {
        self.retry(now, command, true);
    }

    /// Reschedules the timers that a command was meant to end. If the command took effect, `applied` has removed them already,
    /// and nothing happens.
    fn retry(&mut self, now: Moment, command: &Command, committed: bool) {
        let Some(epoch) = self.epoch else { return };
        let soon = now + RETRY_FAILED;
        let expiry_retry = (!committed).then_some(soon);
        match command {
            Command::ExpireSessions(expire) if expire.epoch == epoch => {
                for expiry in &expire.sessions {
                    self.retry_expiry(*expiry, expiry_retry);
                }
            }
            Command::ExpireUnnotified(expire) if expire.epoch == epoch => {
                self.retry_expiry(expire.expiry, expiry_retry);
            }
            Command::EndLockDelay(end) if end.epoch == epoch => {
                let timer = self.timers.delays.get(&(end.lock.clone(), end.slot));
                if timer.is_some_and(|timer| timer.began == end.began) {
                    self.timers.move_to(Key::Delay(end.lock.clone(), end.slot), soon);
                }
            }
            Command::EndWait(end) if end.epoch == epoch => {
                self.timers.move_to(Key::Wait(end.acquisition), soon);
            }
            Command::EndOverdue(end) if end.epoch == epoch => {
                let holder = self.timers.holders.get(&end.acquisition);
                if holder.is_some_and(|holder| holder.grant == end.grant) {
                    self.timers.move_to(Key::Holder(end.acquisition), soon);
                }
            }
            Command::Tick(tick) if tick.epoch == epoch && !committed => self.retry_tick(soon),
            // A committed tick needs no retry. A command of an earlier lease epoch needs none either, because all timers have
            // been started again since.
            _ => {}
        }
    }

    /// Makes an expiry due again at `retry`. If `retry` is `None`, withdraws the expiry, so that the session can renew again.
    fn retry_expiry(&mut self, Expiry { session, last_command, .. }: Expiry, retry: Option<Moment>) {
        let Some(lease) = self.timers.sessions.get_mut(&session) else { return };
        // Ignore the late result of an expiry that was withdrawn, or replaced by a newer one.
        if lease.expiring != Some(last_command) {
            return;
        }
        if retry.is_none() {
            lease.expiring = None;
        }
        let check_at = retry.unwrap_or(lease.deadline.at);
        self.timers.move_to(Key::Session(session), check_at);
    }
}
