//! Catches the signals that `palisade lock` forwards to the command that it runs.

use std::fs;
use std::future::poll_fn;
use std::io;
use std::process::Command;
use std::task::Poll;

use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind};

/// The signals that shells, terminals and supervisors send.
pub(super) const FORWARDED: [Signal; 10] = [
    Signal::TERM,
    Signal::INT,
    Signal::HUP,
    Signal::QUIT,
    Signal::USR1,
    Signal::USR2,
    Signal::ALARM,
    Signal::TSTP,
    Signal::CONT,
    Signal::WINCH,
];

/// Receives the forwarded signals. Once this value has been created, they lose their default action. For example, SIGTERM no
/// longer ends this process.
pub(crate) struct Signals {
    caught: Vec<(Signal, unix::Signal)>,
}

impl Signals {
    /// Catches all forwarded signals, except for those that this process inherited as ignored, for example from `nohup`. The
    /// command inherits these as ignored, too.
    pub(crate) fn catch() -> io::Result<Self> {
        Self::catch_those(|_| true)
    }

    /// Catches the signals that neither end nor stop a process. Each of several commands has such a value, and their parent
    /// handles the other signals for all of them.
    pub(crate) fn catch_harmless() -> io::Result<Self> {
        Self::catch_those(|signal| !asks_to_end(signal) && signal != Signal::TSTP)
    }

    fn catch_those(is_wanted: fn(Signal) -> bool) -> io::Result<Self> {
        let ignored = ignored();
        if ignored & bit(Signal::XFSZ) == 0 {
            // With a handler, a write beyond `ulimit -f` fails instead of killing this process. The handler stays after the drop.
            drop(unix::signal(SignalKind::from_raw(Signal::XFSZ.as_raw()))?);
        }
        let wanted = FORWARDED.into_iter().filter(|signal| is_wanted(*signal) && ignored & bit(*signal) == 0);
        let caught = wanted.map(|signal| Ok((signal, unix::signal(SignalKind::from_raw(signal.as_raw()))?)));
        Ok(Self { caught: caught.collect::<io::Result<_>>()? })
    }

    /// Waits for the next signal. Cancel safe.
    pub(crate) async fn next(&mut self) -> Signal {
        poll_fn(|context| {
            for (signal, stream) in &mut self.caught {
                if let Poll::Ready(Some(())) = stream.poll_recv(context) {
                    return Poll::Ready(*signal);
                }
            }
            Poll::Pending
        })
        .await
    }

    /// Returns whether a signal that asks this process to end has just arrived. A supervisor sends its signal to all processes at
    /// once, so the command can end before this process has looked at its own.
    pub(crate) async fn has_pending_ending(&mut self) -> bool {
        let ending = async { while !asks_to_end(self.next().await) {} };
        // The runtime delivers signals only while it waits.
        tokio::time::timeout(std::time::Duration::from_millis(1), ending).await.is_ok()
    }

    /// Waits for the next signal that asks this process to end. If Ctrl-Z arrives meanwhile, this process is suspended as usual.
    ///
    /// Use this only while no command runs, because it forwards nothing.
    pub(crate) async fn next_ending(&mut self) -> Signal {
        loop {
            match self.next().await {
                ending if asks_to_end(ending) => return ending,
                Signal::TSTP => stop_self(),
                _ => {}
            }
        }
    }
}

/// Returns whether the sender of this signal wants the process to end.
pub(crate) fn asks_to_end(signal: Signal) -> bool {
    matches!(signal, Signal::TERM | Signal::INT | Signal::HUP | Signal::QUIT)
}

/// Stops this process, as SIGTSTP does if it isn't caught.
pub(crate) fn stop_self() {
    crate::output::stderr::flush();
    // If this fails, the process simply continues.
    let _ = rustix::process::kill_process(rustix::process::getpid(), Signal::STOP);
}

/// Returns the bit of a signal in the mask that `ignored` returns.
pub(super) fn bit(signal: Signal) -> u64 {
    1 << (signal.as_raw() - 1)
}

/// Returns the mask of ignored signals. It is 0 on systems that have neither `/proc` nor `/bin/sh`.
fn ignored() -> u64 {
    ignored_in_proc().unwrap_or_else(|| ignored_by_shell(Command::new("/bin/sh")))
}

fn ignored_in_proc() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"))?;
    u64::from_str_radix(mask.trim(), 16).ok()
}

/// Asks a shell which of the signals that this module catches it has inherited as ignored. Asking the kernel needs `unsafe`.
///
/// POSIX doesn't let a script trap such a signal. So the shell sends each signal to itself, and prints those whose trap didn't run.
fn ignored_by_shell(mut shell: Command) -> u64 {
    const SCRIPT: &str = r#"for n do ignored=$n; trap ignored= "$n"; kill -"$n" $$; echo $ignored; done"#;
    let numbers = FORWARDED.into_iter().chain([Signal::XFSZ]).map(|signal| signal.as_raw().to_string());
    let output = shell.env_clear().args(["-c", SCRIPT, "sh"]).args(numbers).output();
    let printed = output.map(|output| output.stdout).unwrap_or_default();
    let signals = String::from_utf8_lossy(&printed);
    let signals = signals.lines().filter_map(|number| Signal::from_named_raw(number.parse().ok()?));
    signals.fold(0, |mask, signal| mask | bit(signal))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_finds_exactly_the_signals_inherited_as_ignored() {
        let asked = FORWARDED.into_iter().chain([Signal::XFSZ]);
        // The tests themselves may ignore signals, for example under `nohup`.
        let inherited = ignored() & asked.clone().map(bit).sum::<u64>();
        assert_eq!(inherited & bit(Signal::TERM), 0);
        for signal in asked {
            let mut shell = Command::new("/bin/sh");
            shell.args(["-c", &format!(r#"trap '' {}; exec /bin/sh "$@""#, signal.as_raw()), "sh"]);
            assert_eq!(ignored_by_shell(shell), inherited | bit(signal), "{signal:?}");
        }
    }
}
