//! Follows the state of a running command, and passes requests to its stopper.
//!
//! The command's first process is the *leader* of its process group, and its PID is the ID of the group. (This has nothing to
//! do with a Raft leader.) Usually a guard (`guard.rs`) is its parent, and all its processes are the descendants of that guard.

use std::fmt;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, kill_process_group, waitid};
use tokio::process::Child;
use tokio::signal::unix;
use tokio::time::{sleep, timeout};

use super::ProcessGroup;
use super::freezer::Workers;
use super::orphans::Launched;
use super::processes::Process;
use super::reports::{GuardLink, Report, Request};
use super::scope::Scope;
use super::signals::asks_to_end;
use super::stopper::{CHECK_INTERVAL, Stopper, WAIT_AFTER_KILL};

/// Where the stopper of a command runs.
enum Owner {
    Guard(GuardLink),
    ThisProcess(Stopper),
}

/// What [`Group::update`] has learned. [`Report`] explains the fields.
#[derive(Default)]
pub(super) struct State {
    pub(super) stop_signal: Option<i32>,
    pub(super) status: Option<ExitStatus>,
    pub(super) unfinished: Option<String>,
    pub(super) staying: Option<String>,
    /// `None` until the stopper is done.
    pub(super) survivors: Option<usize>,
    pub(super) has_only_detached: bool,
    pub(super) has_failed_to_execute: bool,
    pub(super) was_interrupted: bool,
    pub(super) has_got_ctrl_c: bool,
    /// The guard has ended before the command. A new stopper has taken over, which knows no earlier request.
    pub(super) has_lost_guard: bool,
}

/// The processes that belong to a command. Dropping this value kills them.
pub(crate) struct Group {
    /// The guard, or else the leader.
    pub(crate) child: Child,
    launched: Launched,
    child_changed: unix::Signal,
    owner: Owner,
    /// `None` until a guard has reported it.
    leader: Option<Pid>,
    process_group: ProcessGroup,
    pub(super) state: State,
}

impl Group {
    /// With a guard, this waits until it has started the leader. `child_changed` must be older than `child`.
    pub(super) async fn new(
        child: Child,
        child_changed: unix::Signal,
        guard: Option<GuardLink>,
        process_group: ProcessGroup,
    ) -> io::Result<Self> {
        let id = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
        let id = id.ok_or_else(|| io::Error::other("the system returned an invalid process ID"))?;
        let scope = match process_group {
            ProcessGroup::OwnGroup => Scope::Group(id),
            ProcessGroup::Foreground => Scope::Process(id),
        };
        let leader = guard.is_none().then_some(id);
        let owner = guard.map_or_else(|| Owner::ThisProcess(Stopper::new(scope, leader)), Owner::Guard);
        let launched = Launched::new(id);
        let mut group =
            Self { child, launched, child_changed, owner, leader, process_group, state: State::default() };
        while !group.has_leader_ended()? && group.leader.is_none() {
            group.changed().await;
        }
        Ok(group)
    }

    pub(crate) fn leader(&self) -> Pid {
        self.leader.unwrap_or(self.launched.id())
    }

    /// Returns the ID of the command's own process group, if it has one.
    pub(super) fn id(&self) -> Option<Pid> {
        (self.process_group == ProcessGroup::OwnGroup).then_some(self.leader())
    }

    pub(crate) fn has_leader_ended(&mut self) -> io::Result<bool> {
        Ok(self.leader_status()?.is_some())
    }

    /// Returns how the first process has ended, or `None` while it runs.
    pub(crate) fn leader_status(&mut self) -> io::Result<Option<ExitStatus>> {
        self.update()?;
        Ok(self.state.status)
    }

    /// Returns whether the first process has been stopped since the last call of [`Self::forget_stop`].
    pub(crate) fn has_leader_stopped(&mut self) -> io::Result<bool> {
        self.update()?;
        Ok(self.state.stop_signal.is_some())
    }

    pub(crate) fn forget_stop(&mut self) {
        self.state.stop_signal = None;
    }

    /// Returns the processes that do the work of the command. Without a guard, they are unknown.
    pub(crate) fn workers(&self) -> Option<Workers> {
        matches!(self.owner, Owner::Guard(_)).then(|| Workers::below(self.launched.id(), self.leader()))
    }

    /// Waits until `update` may find something new. Cancel safe.
    pub(super) async fn changed(&mut self) {
        match &self.owner {
            Owner::Guard(link) if link.is_closed() => sleep(CHECK_INTERVAL).await,
            Owner::Guard(link) => tokio::select! {
                () = link.changed() => {}
                // A stopped guard would never report the end of the command.
                _ = self.child_changed.recv() => if stop_signal(self.launched.id()).is_some() {
                    let _ = kill_process(self.launched.id(), Signal::CONT);
                },
            },
            Owner::ThisProcess(stopper) => {
                let _ = timeout(stopper.pause().unwrap_or(Duration::MAX), self.child_changed.recv()).await;
            }
        }
    }

    pub(super) fn update(&mut self) -> io::Result<()> {
        let reports = match &mut self.owner {
            Owner::Guard(link) => link.read()?,
            Owner::ThisProcess(stopper) => {
                if self.state.status.is_none() {
                    self.state.stop_signal = stop_signal(self.launched.id()).or(self.state.stop_signal);
                    self.state.status = self.child.try_wait()?;
                    self.state.status.inspect(|status| stopper.leader_ended(status.signal()));
                }
                stopper.advance()
            }
        };
        reports.into_iter().for_each(|report| self.note(report));
        if self.state.survivors.is_none() && matches!(&self.owner, Owner::Guard(link) if link.is_closed()) {
            self.replace_guard()?;
        }
        Ok(())
    }

    fn note(&mut self, report: Report) {
        match report {
            Report::Started(id) => self.leader = Pid::from_raw(id),
            Report::NotExecuted => self.state.has_failed_to_execute = true,
            Report::Stopped(signal) => self.state.stop_signal = Some(signal),
            Report::Interrupted => self.state.was_interrupted = true,
            Report::CtrlC => self.state.has_got_ctrl_c = true,
            Report::Ended(status) => self.state.status = Some(ExitStatus::from_raw(status)),
            Report::Unfinished(names) => self.state.unfinished = Some(names),
            Report::Staying(names) => self.state.staying = Some(names),
            Report::OnlyDetached => self.state.has_only_detached = true,
            Report::Survivors(count) => self.state.survivors = Some(count),
            Report::Empty => self.state.survivors = Some(0),
        }
    }

    /// When a guard dies, the kernel kills the leader, and gives the other processes to this one (`orphans.rs`).
    fn replace_guard(&mut self) -> io::Result<()> {
        let guard = Process::read(self.launched.id());
        let Some(status) = self.child.try_wait()? else { return Ok(()) };
        if guard.session.is_none() {
            return Err(io::Error::other("the guard of the command has died, and its processes are unknown"));
        }
        self.state.status.get_or_insert(status);
        self.state.has_lost_guard = true;
        self.owner = Owner::ThisProcess(Stopper::new(Scope::OrphansOf(guard.identity()), None));
        Ok(())
    }

    pub(super) fn request(&mut self, request: Request) {
        // The IDs of the processes may be in use again.
        if self.state.survivors == Some(0) {
            return;
        }
        match &mut self.owner {
            Owner::Guard(link) => link.request(request),
            Owner::ThisProcess(stopper) => stopper.handle(request),
        }
    }

    /// Lets the detached processes run on without the guard.
    pub(super) fn leave(&mut self) {
        self.request(Request::Leave);
        self.state.survivors = Some(0);
    }

    /// Kills what is left, and returns the status of the first process.
    pub(super) async fn finish(&mut self) -> io::Result<ExitStatus> {
        self.request(Request::Kill);
        let ending = async {
            while self.state.survivors.is_none() {
                self.changed().await;
                self.update()?;
            }
            self.state.status.ok_or_else(|| io::Error::other("could not kill the command"))
        };
        timeout(2 * WAIT_AFTER_KILL, ending).await?
    }

    /// Forwards a signal that this process received.
    pub(super) fn forward(&mut self, signal: Signal) {
        // If the command is in the process group of `palisade`, the terminal has already sent it these signals.
        let has_arrived = self.process_group == ProcessGroup::Foreground
            && matches!(signal, Signal::INT | Signal::QUIT | Signal::TSTP);
        match (asks_to_end(signal), has_arrived) {
            (true, false) => self.request(Request::Forward(signal.as_raw())),
            (true, true) => self.send(Signal::CONT),
            (false, false) => self.send(signal),
            (false, true) => {}
        }
    }

    /// Sends a signal that doesn't ask the command to end.
    pub(super) fn send(&self, signal: Signal) {
        let sent = match self.process_group {
            _ if self.state.status.is_some() => return,
            ProcessGroup::OwnGroup => kill_process_group(self.leader(), signal),
            ProcessGroup::Foreground => kill_process(self.leader(), signal),
        };
        if let Err(error) = sent {
            tracing::debug!(%error, signal = signal.as_raw(), "could not send a signal to the command");
        }
    }
}

/// Returns the signal that has stopped a child. The kernel reports each stop once, and an error for a child that has just ended.
fn stop_signal(child: Pid) -> Option<i32> {
    waitid(WaitId::Pid(child), WaitIdOptions::NOHANG | WaitIdOptions::STOPPED).ok()??.stopping_signal()
}

impl Drop for Group {
    fn drop(&mut self) {
        self.request(Request::Kill);
        if let Owner::ThisProcess(stopper) = &mut self.owner {
            stopper.advance();
        }
    }
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.process_group {
            ProcessGroup::OwnGroup => write!(f, "process group {}", self.leader().as_raw_nonzero()),
            ProcessGroup::Foreground => write!(f, "process {}", self.leader().as_raw_nonzero()),
        }
    }
}
