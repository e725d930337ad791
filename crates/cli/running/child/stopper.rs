//! Stops the processes of a command. Each command has one [`Stopper`], so that no process gets a signal twice.
//!
//! ```text
//!            Finish              time is up, Stop, StopRest                time is up, Kill             5 s
//! Running ──────────► Finishing ───────────────────────────► Terminating ─────────────────► Killing ──────► Survivors
//!    │                                    SIGTERM                 ▲            SIGKILL
//!    └────────────────────────────────────────────────────────────┘
//!                             Stop, StopRest
//! ```
//!
//! Each phase ends early when no process is left. The stopper runs in the guard, and in `palisade` only if there is no guard.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, getpid, kill_process_group};

use super::processes::Process;
use super::reports::{Detached, Report, Request};
use super::scope::Scope;

/// Time between two looks at the processes. The kernel reports neither a `setsid` nor the end of a grandchild.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Time to wait for processes to disappear after SIGKILL. A process that waits for a broken disk can take forever.
pub(super) const WAIT_AFTER_KILL: Duration = Duration::from_secs(5);
/// Copies of a signal within this time count as one. `timeout` and `pkill` reach `palisade` on two ways.
const SAME_SIGNAL_WITHIN: Duration = Duration::from_millis(100);
/// Maximum number of processes that a message names.
const NAMES_MAX: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Running,
    Finishing,
    Terminating,
    Killing,
}

pub(super) struct Stopper {
    scope: Scope,
    /// The command's first process. `None` after its end, when its ID may get into other hands.
    leader: Option<Pid>,
    phase: Phase,
    /// The end of the phase. `None` while the stopper waits for a request.
    deadline: Option<Instant>,
    kill_after: Duration,
    detached: Detached,
    signals_first_only: bool,
    /// The signal that has asked each process to end, by [`Process::identity`].
    signaled: HashMap<(u64, i32), Signal>,
    last_forwarded: Option<(Signal, Instant)>,
    reports: Vec<Report>,
}

impl Stopper {
    pub(super) fn new(scope: Scope, leader: Option<Pid>) -> Self {
        Self {
            scope,
            leader,
            phase: Phase::Running,
            deadline: None,
            kill_after: Duration::ZERO,
            detached: Detached::End,
            signals_first_only: false,
            signaled: HashMap::new(),
            last_forwarded: None,
            reports: Vec::new(),
        }
    }

    pub(super) fn handle(&mut self, request: Request) {
        match request {
            Request::SignalFirstOnly => self.signals_first_only = true,
            Request::Forward(number) => {
                Signal::from_named_raw(number).into_iter().for_each(|signal| self.forward(signal))
            }
            Request::Finish(kill_after, detached) => {
                self.kill_after = kill_after;
                self.detached = detached;
                self.enter(Phase::Finishing, kill_after);
            }
            Request::Stop(kill_after) | Request::StopRest(kill_after) => {
                self.kill_after = kill_after;
                self.detached = Detached::End;
                if matches!(request, Request::Stop(_)) { self.stop() } else { self.stop_rest() }
            }
            Request::Kill => {
                self.detached = Detached::End;
                self.enter(Phase::Killing, WAIT_AFTER_KILL);
            }
            Request::Leave => {}
        }
    }

    /// Notes the end of the first process. If it died of a SIGINT that wasn't forwarded, a terminal has sent that to its group.
    pub(super) fn leader_ended(&mut self, signal: Option<i32>) {
        let Some(leader) = self.leader.take() else { return };
        if signal == Some(Signal::INT.as_raw()) {
            self.note_ctrl_c(leader);
        }
        if self.signals_first_only && self.phase == Phase::Terminating {
            self.stop();
        }
    }

    pub(super) fn note_ctrl_c(&mut self, group: Pid) {
        for process in self.scope.list().iter().filter(|process| process.is_in(group)) {
            self.note(process, Signal::INT);
        }
    }

    #[cfg(target_os = "linux")]
    pub(super) fn has_stopped(&self) -> bool {
        self.phase >= Phase::Terminating
    }

    /// Returns the time until the next call of [`Self::advance`], unless a child ends or a request arrives earlier.
    pub(super) fn pause(&self) -> Option<Duration> {
        let left = self.deadline?.saturating_duration_since(Instant::now());
        Some(if self.must_poll() { left.min(CHECK_INTERVAL) } else { left })
    }

    /// Does what is due, and returns the news.
    pub(super) fn advance(&mut self) -> Vec<Report> {
        if let Some(deadline) = self.deadline {
            let is_due = Instant::now() >= deadline;
            if is_due || self.must_poll() {
                self.look(is_due);
            }
        }
        std::mem::take(&mut self.reports)
    }

    /// A guard learns from the kernel when all its processes have ended. So a thousand of them can wait without using the CPU.
    fn must_poll(&self) -> bool {
        (self.scope, self.phase, self.detached) != (Scope::Descendants, Phase::Terminating, Detached::End)
    }

    fn look(&mut self, is_due: bool) {
        let mut processes = self.scope.list();
        if processes.is_empty() && self.scope != Scope::Descendants {
            return self.conclude(Report::Empty);
        }
        if self.detached == Detached::StayLater && is_due {
            self.detached = Detached::Stay;
            self.reports.extend(names(&split_detached(&mut processes)).map(Report::Staying));
            if processes.is_empty() {
                return self.conclude(Report::OnlyDetached);
            }
        }
        if self.detached == Detached::Stay && !processes.is_empty() {
            split_detached(&mut processes);
            if processes.is_empty() {
                return self.conclude(Report::OnlyDetached);
            }
        }
        match self.phase {
            Phase::Finishing if only_wait_for_loss(&processes) => self.terminate(&processes),
            Phase::Finishing if is_due => {
                self.name(&processes);
                self.terminate(&without_inner_commands(processes));
            }
            Phase::Terminating if is_due => {
                self.enter(Phase::Killing, WAIT_AFTER_KILL);
                self.kill(&processes);
            }
            // A process can start another one just before it is killed, so this is repeated.
            Phase::Killing => {
                self.kill(&processes);
                if is_due {
                    self.conclude(Report::Survivors(processes.len().max(1)));
                }
            }
            Phase::Running | Phase::Finishing | Phase::Terminating => {}
        }
    }

    /// A later request can't postpone the SIGKILL of an earlier one.
    fn enter(&mut self, phase: Phase, time: Duration) {
        if phase > self.phase || self.deadline.is_none() {
            self.phase = phase;
            self.deadline = Some(Instant::now() + time);
        }
    }

    fn conclude(&mut self, report: Report) {
        self.deadline = None;
        self.reports.push(report);
    }

    fn forward(&mut self, signal: Signal) {
        if self.last_forwarded.is_some_and(|(last, at)| last == signal && at.elapsed() < SAME_SIGNAL_WITHIN) {
            return;
        }
        self.last_forwarded = Some((signal, Instant::now()));
        if let Some(first) = self.only_receiver() {
            return self.send(&[first], signal, None);
        }
        let mut processes = without_inner_commands(self.scope.list());
        let living: HashSet<_> = processes.iter().map(Process::identity).collect();
        self.signaled.retain(|identity, _| living.contains(identity));
        // Servers reload their settings after SIGHUP, but the jobs that they have started would die of it.
        if let (Signal::HUP, Some(group)) = (signal, self.whole_group()) {
            processes.retain(|process| process.is_in(group));
        }
        self.send(&processes, signal, self.whole_group());
    }

    fn stop(&mut self) {
        self.signaled.retain(|_, signal| *signal == Signal::TERM);
        let all = || without_inner_commands(self.scope.list());
        let mut processes = self.only_receiver().map_or_else(all, |first| vec![first]);
        processes.retain(|process| !self.signaled.contains_key(&process.identity()));
        self.terminate(&processes);
    }

    /// Returns the first process, if the others must not get its signals.
    fn only_receiver(&self) -> Option<Process> {
        self.leader.filter(|_| self.signals_first_only).map(Process::read)
    }

    /// Spares the processes that handle a signal already, and those that they have started for their cleanup.
    fn stop_rest(&mut self) {
        // A signal that the command has survived for this long didn't ask it to end.
        if self.last_forwarded.is_some_and(|(_, at)| at.elapsed() > self.kill_after) {
            self.signaled.retain(|_, signal| *signal == Signal::TERM);
        }
        let processes = without_inner_commands(self.scope.list());
        let processes = without_trees(processes, |process| self.signaled.contains_key(&process.identity()));
        if !only_wait_for_loss(&processes) {
            self.name(&processes);
        }
        self.terminate(&processes);
    }

    fn terminate(&mut self, processes: &[Process]) {
        self.send(
            processes,
            Signal::TERM,
            self.whole_group().filter(|_| self.signaled.is_empty() && !self.signals_first_only),
        );
        self.enter(Phase::Terminating, self.kill_after);
    }

    fn kill(&self, processes: &[Process]) {
        if let Some(group) = self.whole_group().filter(|group| *group != rustix::process::getpgrp()) {
            let _ = kill_process_group(group, Signal::KILL);
        }
        processes.iter().for_each(|process| process.send(Signal::KILL));
    }

    /// Returns the command's process group. A signal for a whole group also hits a process that is being started in it.
    fn whole_group(&self) -> Option<Pid> {
        self.leader.filter(|_| self.scope == Scope::Descendants)
    }

    fn send(&mut self, processes: &[Process], signal: Signal, group: Option<Pid>) {
        let others = || processes.iter().filter(|process| !group.is_some_and(|group| process.is_in(group)));
        // A stopped process handles its signal only when it runs again.
        for signal in [signal, Signal::CONT] {
            let _ = group.map(|group| kill_process_group(group, signal));
            others().for_each(|process| process.send(signal));
        }
        processes.iter().for_each(|process| self.note(process, signal));
    }

    /// A process that ignores the signal still needs SIGTERM. A shell's background jobs ignore SIGINT, for example.
    fn note(&mut self, process: &Process, signal: Signal) {
        if signal == Signal::TERM {
            self.signaled.insert(process.identity(), signal);
        } else if !process.ignores(signal) {
            self.signaled.entry(process.identity()).or_insert(signal);
        }
    }

    fn name(&mut self, processes: &[Process]) {
        self.reports.extend(names(processes).map(Report::Unfinished));
    }
}

fn names(processes: &[Process]) -> Option<String> {
    let mut names: Vec<String> = processes.iter().take(NAMES_MAX).map(Process::to_string).collect();
    if processes.len() > NAMES_MAX {
        names.push(format!("and {} more", processes.len() - NAMES_MAX));
    }
    (!names.is_empty()).then(|| names.join(", "))
}

/// Removes the processes that have left this session, and returns them.
fn split_detached(processes: &mut Vec<Process>) -> Vec<Process> {
    let session = Process::read(getpid()).session;
    processes.extract_if(.., |process| process.session.is_some() && process.session != session).collect()
}

/// Leaves out the commands of a nested `palisade`, which forwards its own signal to them.
fn without_inner_commands(processes: Vec<Process>) -> Vec<Process> {
    without_trees(processes, Process::is_guard)
}

/// Leaves out the roots and their descendants. The list must have parents before their children.
fn without_trees(mut processes: Vec<Process>, is_root: impl Fn(&Process) -> bool) -> Vec<Process> {
    let mut left_out = HashSet::new();
    for process in &processes {
        if left_out.contains(&process.parent) || is_root(process) {
            left_out.insert(process.id);
        }
    }
    processes.retain(|process| !left_out.contains(&process.id));
    processes
}

/// Returns whether only `cat /dev/fd/$PALISADE_LOST_FD` and the shells that wait for it are left. They would never finish.
fn only_wait_for_loss(processes: &[Process]) -> bool {
    let Ok(descriptor) = std::env::var("PALISADE_LOST_FD") else { return false };
    let path = format!("/dev/fd/{descriptor}");
    let readers: Vec<_> = processes
        .iter()
        .filter(|process| process.name == "cat" && process.arguments() == [path.as_str()])
        .collect();
    let waits = |process: &Process| {
        readers.iter().any(|reader| {
            reader.id == process.id || (reader.parent == process.id && process.waits_for_child())
        })
    };
    !readers.is_empty() && processes.iter().all(waits)
}
