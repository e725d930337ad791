//! Watches a command and its lock, and decides how the command ends. The head of `mod.rs` has the table of cases.

use std::future::Future;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::pin::pin;
use std::process::ExitStatus;

use rustix::process::Signal;
use tokio::time::{Instant, sleep_until};

use super::reports::{Detached, Request};
use super::stopper::WAIT_AFTER_KILL;
use super::{Ended, ExposedLock, Group, Hold, Kind, Program, Signals, Terminal, asks_to_end, terminal};
use crate::exit::Exit;
use crate::output::span;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Running,
    /// The first process has ended by itself, and the others may finish.
    Finishing,
    Stopping,
}

struct Watch<'a> {
    group: Group,
    program: &'a Program<'a>,
    exposed: Option<ExposedLock>,
    terminal: Option<Terminal>,
    stage: Stage,
    /// The guard must have reported the end by this time, unless the stage is `Running`.
    deadline: Instant,
    /// The result so far. An exit code other than 0 replaces that of the command.
    ended: Ended,
}

/// Waits until all processes of the command that must end have ended, or have survived SIGKILL. `exposed` is `None` for a
/// command that has no lock to lose.
pub(crate) async fn watch(
    mut group: Group,
    program: &Program<'_>,
    exposed: Option<ExposedLock>,
    signals: &mut Signals,
    mut terminal: Option<Terminal>,
    hold: Hold<impl Future<Output = String>, impl Fn() -> bool, impl Future<Output = ()>>,
) -> io::Result<Ended> {
    if let Some(terminal) = &mut terminal {
        terminal.lend_if_interactive(&group);
    }
    if program.signals_first_only {
        group.request(Request::SignalFirstOnly);
    }
    let mut watch = Watch {
        group,
        program,
        exposed,
        terminal,
        stage: Stage::Running,
        deadline: Instant::now(),
        ended: Ended::with(Exit::OK),
    };
    let mut lost = pin!(hold.lost);
    let mut stop = pin!(hold.stop);
    while !watch.is_over(signals, &hold.is_held).await? {
        tokio::select! {
            biased;
            reason = &mut lost, if watch.ended.exit != Exit::LOST => watch.lose(&reason),
            caught = signals.next() => watch.forward(caught, &hold.is_held),
            () = &mut stop, if watch.stage != Stage::Stopping => {
                watch.ended.interrupted = true;
                watch.stop(Request::Stop(program.kill_after));
            }
            () = watch.group.changed() => {}
            () = sleep_until(watch.deadline), if watch.stage != Stage::Running => break,
        }
    }
    watch.group.update()?;
    Ok(watch.result())
}

impl Watch<'_> {
    /// Reacts to the news about the command.
    async fn is_over(&mut self, signals: &mut Signals, is_held: &impl Fn() -> bool) -> io::Result<bool> {
        self.group.update()?;
        if self.group.state.status.is_some() && !is_held() {
            self.lose("its lease had ended");
        }
        if std::mem::take(&mut self.group.state.has_lost_guard) {
            self.replace_guard();
        }
        self.name_unfinished();
        match (self.stage, self.group.state.status, self.group.state.stop_signal.take()) {
            (Stage::Running, Some(status), _) => {
                self.ended.interrupted |= signals.has_pending_ending().await;
                self.end_rest(status);
            }
            (Stage::Running, None, Some(signal)) => {
                handle_stopped_command(self.program, &self.group, self.terminal.as_mut(), signal);
            }
            (Stage::Finishing, ..) if self.group.state.has_only_detached => self.group.leave(),
            (Stage::Running | Stage::Finishing | Stage::Stopping, ..) => {}
        }
        Ok(self.group.state.survivors.is_some())
    }

    /// Decides about the other processes when the first one has ended.
    fn end_rest(&mut self, status: ExitStatus) {
        let kill_after = self.program.kill_after;
        let state = &mut self.group.state;
        state.has_got_ctrl_c |= status.signal() == Some(Signal::INT.as_raw());
        // A program such as psql goes on after Ctrl-C, and can still succeed.
        self.ended.interrupted |= state.was_interrupted || (state.has_got_ctrl_c && !status.success());
        if self.ended.interrupted || self.program.kind == Kind::Service {
            return self.stop(Request::StopRest(kill_after));
        }
        // Ctrl-C must reach this process while it waits.
        self.take_terminal_back(status);
        let detached = match self.program.kind {
            Kind::Job | Kind::Repeated if status.success() => Detached::Stay,
            Kind::Job => Detached::StayLater,
            Kind::Repeated | Kind::Publisher | Kind::Service => Detached::End,
        };
        self.enter(Stage::Finishing, Request::Finish(kill_after, detached));
    }

    fn enter(&mut self, stage: Stage, request: Request) {
        self.stage = stage;
        self.deadline = Instant::now() + 2 * (self.program.kill_after + WAIT_AFTER_KILL);
        self.group.request(request);
    }

    fn stop(&mut self, request: Request) {
        if self.stage != Stage::Stopping {
            self.enter(Stage::Stopping, request);
        }
    }

    fn lose(&mut self, reason: &str) {
        // Remove the sequencer file and close the pipe before SIGTERM. The command's signal handler can then see that the lock
        // is gone.
        if self.exposed.take().is_some() {
            self.ended.exit = Exit::LOST;
            say!("palisade: lost {}: {reason}; sending SIGTERM to {}", self.program.lock, self.group);
            self.stop(Request::Stop(self.program.kill_after));
        }
    }

    fn replace_guard(&mut self) {
        say!("palisade: the guard of the command for {} has died; stopping the command", self.program.lock);
        self.cut_short(Exit::FAILED);
        let request = if self.stage == Stage::Stopping {
            Request::Kill
        } else {
            Request::Stop(self.program.kill_after)
        };
        self.enter(Stage::Stopping, request);
    }

    /// A command hasn't succeeded if its last processes don't get their time.
    fn cut_short(&mut self, exit: Exit) {
        if self.ended.exit == Exit::OK && self.group.state.status.is_some_and(|status| status.success()) {
            self.ended.exit = exit;
        }
    }

    fn forward(&mut self, signal: Signal, is_held: &impl Fn() -> bool) {
        let is_running = self.stage == Stage::Running;
        match (signal, &mut self.terminal) {
            (Signal::CONT, _) if !is_held() && self.stage != Stage::Stopping => {
                return self.lose("its lease ended while this process was stopped");
            }
            (Signal::CONT, Some(terminal)) if is_running => terminal.handle_continued(&self.group),
            // A stopped command would not end, and would keep the lock.
            (Signal::TSTP, _) if !is_running => return,
            // The processes have had their SIGTERM.
            (Signal::TERM, _) if self.stage == Stage::Stopping => {
                self.ended.interrupted = true;
                return;
            }
            _ => {}
        }
        self.group.forward(signal);
        self.ended.interrupted |= asks_to_end(signal);
        if asks_to_end(signal) && self.stage == Stage::Finishing {
            self.cut_short(Exit::signalled(signal.as_raw()));
            self.stop(Request::StopRest(self.program.kill_after));
        }
    }

    fn name_unfinished(&mut self) {
        let lock = self.program.lock;
        if let Some(names) = self.group.state.staying.take() {
            say!("palisade: leaving {names} running without {lock}, although the command has failed");
        }
        let Some(names) = self.group.state.unfinished.take() else { return };
        let has_succeeded = self.group.state.status.is_some_and(|status| status.success());
        // The sender of a signal expects this, unless a job reports a success.
        if self.ended.interrupted && !(has_succeeded && self.program.kind != Kind::Service) {
            return;
        }
        self.ended.has_stopped_unfinished = true;
        if self.stage != Stage::Finishing {
            return say!("palisade: stopping {names}, because the command for {lock} has ended");
        }
        let time = span(self.program.kill_after);
        let advice = match self.program.kind {
            _ if !has_succeeded => "",
            Kind::Publisher => {
                "; raise --kill-after or wait for them in the script, and start daemons outside of it"
            }
            Kind::Job | Kind::Repeated | Kind::Service => {
                "; add `wait` to the script, raise --kill-after, or start a daemon with setsid"
            }
        };
        say!(
            "palisade: stopping {names}, still running {time} (--kill-after) after the command for {lock} has ended{advice}"
        );
    }

    fn take_terminal_back(&mut self, status: ExitStatus) {
        if let Some(terminal) = &mut self.terminal {
            terminal.take_back_after(status);
        }
    }

    fn result(mut self) -> Ended {
        self.name_unfinished();
        let status = self.group.state.status.inspect(|status| self.take_terminal_back(*status));
        if self.ended.exit == Exit::OK {
            // If the first process has survived SIGKILL, it has no status.
            self.ended.exit = status.map_or(Exit::FAILED, Exit::of);
        }
        let state = &self.group.state;
        if let Some(terminal) = self.terminal.as_ref().filter(|_| state.has_got_ctrl_c) {
            terminal.pass_on_ctrl_c();
        }
        self.ended.interrupted |= state.has_got_ctrl_c;
        Ended {
            survivors: state.survivors.unwrap_or(1),
            has_failed_to_execute: state.has_failed_to_execute,
            ..self.ended
        }
    }
}

/// Reacts to a command that was stopped (suspended). The first of these cases applies:
///
/// 1. The command needs the terminal, and this process can lend it. The command gets the terminal and continues.
/// 2. A shell with job control started this process. This process stops as well, so that the shell notices the stop and
///    `fg` continues both. Meanwhile, nobody renews the lease.
/// 3. The command has the terminal and was stopped, for example by Ctrl-Z. No shell could continue it, so this process does.
/// 4. Otherwise the command stays stopped, and this process keeps the lock.
fn handle_stopped_command(
    program: &Program<'_>,
    group: &Group,
    mut terminal: Option<&mut Terminal>,
    signal: i32,
) {
    let lock = program.lock;
    let needs_terminal = [Signal::TTIN, Signal::TTOU].iter().any(|stop| stop.as_raw() == signal);
    if needs_terminal
        && let Some(terminal) = &mut terminal
        && terminal.lend(group)
    {
        return group.send(Signal::CONT);
    }
    if let Some(terminal) = &mut terminal
        && terminal::has_job_control()
    {
        terminal.take_back();
        say!(
            "palisade: the command is stopped, and {lock} is lost unless you continue it (fg) before the lease ends"
        );
        return terminal::stop_own_group();
    }
    if !needs_terminal && terminal.is_some_and(|terminal| terminal.is_lent()) {
        say!("palisade: continuing the command, because no shell could continue it later");
        return group.send(Signal::CONT);
    }
    // Don't continue the command. Somebody stopped it on purpose, or it needs a terminal that this process can't lend.
    let this = std::process::id();
    say!(
        "palisade: the command is stopped, and {lock} stays locked; continue it with `kill -CONT {this}`, or end it with `kill {this}`"
    );
}
