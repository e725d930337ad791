//! Writes the audit log (`--audit`) on its own thread.
//!
//! A node creates audit lines while it applies Raft log entries. If it wrote them directly, a slow reader of its stderr would
//! block the node. So the lines go through a bounded queue. When the queue is full, new lines are dropped, and a later line
//! says how many are missing.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};

/// Maximum number of lines that wait to be written. Further ones are dropped and counted.
const WAITING_LINES_MAX: usize = 16_384;

/// The sending end of the queue. Writing to it never blocks.
#[derive(Clone)]
pub(crate) struct AuditWriter {
    lines: SyncSender<Vec<u8>>,
    /// Number of lines that were dropped since the last "lines dropped" notice.
    dropped: Arc<AtomicU64>,
}

impl AuditWriter {
    pub(crate) fn start(mut output: impl Write + Send + 'static) -> Self {
        let (lines, waiting) = sync_channel(WAITING_LINES_MAX);
        let writer = Self { lines, dropped: Arc::default() };
        let dropped = writer.dropped.clone();
        std::thread::spawn(move || {
            for mut line in waiting {
                let count = dropped.swap(0, Ordering::Relaxed);
                if count > 0 {
                    let notice =
                        serde_json::json!({ "message": "lines dropped", "count": count, "target": "audit" });
                    line.extend(format!("{notice}\n").bytes());
                }
                // There is nobody to report to if the output is closed.
                let _ = output.write_all(&line);
            }
        });
        writer
    }
}

impl Write for AuditWriter {
    /// Queues one line. `tracing` passes each line in a single call, so lines are never dropped in part.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.lines.try_send(line.to_vec()).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_dropped_while_nobody_reads_the_output() {
        let (reader, pipe) = io::pipe().unwrap();
        let mut writer = AuditWriter::start(pipe);
        for _ in 0..3 * WAITING_LINES_MAX {
            writer.write_all(&[b'x'; 200]).unwrap();
        }
        drop(writer);
        assert!(io::read_to_string(reader).unwrap().contains("lines dropped"));
    }
}
