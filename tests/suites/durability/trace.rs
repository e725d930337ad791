//! Runs a node under strace, and finds writes and flushes in the trace. Line numbers of the trace serve as times.

use std::fs;
use std::path::{Path, PathBuf};

use palisade_testkit::cluster::ProcessCluster;

use super::strace::{self, Call};
use super::until;

/// The trace of one node.
pub(crate) struct Trace {
    pub(crate) calls: Vec<Call>,
}

/// Runs a node under strace from its next start on. Returns the file of the trace. `extra_flags` are passed to strace.
pub(crate) fn run_under_strace(cluster: &mut ProcessCluster, node: usize, extra_flags: &[&str]) -> PathBuf {
    let file = cluster.directory().join(format!("{}.strace", cluster.nodes()[node].name));
    // With -D, the node and not strace is the child process, so signals reach the node.
    let flags = ["strace", "-D", "-f", "-yy", "-xx", "-s", "16777216", "--seccomp-bpf", "-o"];
    let mut words: Vec<_> = flags.iter().map(|&flag| flag.to_owned()).collect();
    words.extend([file.display().to_string(), "-e".to_owned(), format!("trace={}", strace::traced_calls())]);
    words.extend(extra_flags.iter().map(|&flag| flag.to_owned()));
    cluster.wrap(node, words);
    file
}

impl Trace {
    /// Waits until strace has recorded the exit of the node's process, and reads the trace.
    pub(crate) async fn read(file: &Path) -> Self {
        let complete_trace = || {
            let text = fs::read_to_string(file).unwrap_or_default();
            // Each line starts with a thread ID, and the first line is from the main thread. That thread exits last, with a
            // line such as `7 +++ exited with 0 +++`.
            let main_thread = text.split(' ').next().unwrap_or_default().to_owned();
            let is_exit = |line: &str| {
                let mut words = line.split_whitespace();
                words.next() == Some(&*main_thread)
                    && words.next() == Some("+++")
                    && words.next_back() == Some("+++")
            };
            text.lines().last().is_some_and(is_exit).then_some(text)
        };
        let text = until("strace has recorded the exit of the node", complete_trace).await;
        Self { calls: strace::parse(&text) }
    }

    /// Returns the first write to `file` after line `after` that contains `marker`.
    pub(crate) fn find_write(&self, file: &Path, marker: &[u8], after: usize) -> Option<&Call> {
        let mut writes = self.calls.iter().filter(|call| call.writes() && call.target == path(file));
        writes.find(|call| call.began > after && contains(call.bytes(), marker))
    }

    /// Returns the line at which a file or directory was flushed: the return of the first flush that started after line `after`.
    pub(crate) fn flushed_at(&self, file: &Path, after: usize) -> Option<usize> {
        let flushes = self.calls.iter().filter(|call| matches!(call.name.as_str(), "fdatasync" | "fsync"));
        let mut successful =
            flushes.filter(|call| call.target == path(file) && call.result == 0 && call.began > after);
        successful.next().map(|call| call.ended)
    }

    /// Returns the line at which `marker` was on disk in `file`, if it was written after line `after`.
    pub(crate) fn durable_at(&self, file: &Path, marker: &[u8], after: usize) -> Option<usize> {
        self.write_durable_at(file, self.find_write(file, marker, after)?)
    }

    /// Returns the line at which the data of a write was on disk.
    pub(crate) fn write_durable_at(&self, file: &Path, write: &Call) -> Option<usize> {
        if write.durable { Some(write.ended) } else { self.flushed_at(file, write.ended) }
    }
}

fn path(file: &Path) -> &str {
    file.to_str().expect("a path in UTF-8")
}

pub(crate) fn contains(bytes: &[u8], marker: &[u8]) -> bool {
    bytes.windows(marker.len()).any(|window| window == marker)
}
