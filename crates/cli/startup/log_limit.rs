//! Limits how often a node repeats a warning or an error in its log. Otherwise a client that provokes the same warning again and
//! again could fill the node's disk.
//!
//! `LogLimit` is a `tracing` filter that counts the lines of each log statement separately. Less severe messages
//! than warnings always pass.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tracing::callsite::Identifier;
use tracing::subscriber::Interest;
use tracing::{Level, Metadata};
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::{Context, Filter};

use crate::output::{json_log, stderr};

/// Maximum number of lines that one log statement writes in each `PERIOD`.
const LINES_MAX: u64 = 50;
const PERIOD: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct LogLimit {
    /// The start of the current period and the number of events in it, for each log statement.
    periods: Mutex<HashMap<Identifier, (Instant, u64)>>,
}

impl<S> Filter<S> for LogLimit {
    // Make `tracing` call `enabled` for every event. `tracing_subscriber` stores a filter's last answer for each thread, even
    // if the question came from `tracing::enabled!` and no event follows. With `Interest::always`, the next event would skip
    // `enabled` and use that stored answer, so it could be dropped by mistake.
    fn callsite_enabled(&self, _: &'static Metadata<'static>) -> Interest {
        Interest::sometimes()
    }

    // `main.rs` combines this filter with the one for log levels. The combination has a maximum level only if both filters give
    // a hint, and `tracing` needs that level to skip disabled events cheaply. TRACE leaves the decision to the other filter.
    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::TRACE)
    }

    fn enabled(&self, metadata: &Metadata<'_>, _: &Context<'_, S>) -> bool {
        if *metadata.level() > Level::WARN {
            return true;
        }
        let mut periods = self.periods.lock().unwrap_or_else(PoisonError::into_inner);
        let (began, count) = periods.entry(metadata.callsite()).or_insert_with(|| (Instant::now(), 0));
        if began.elapsed() >= PERIOD {
            if *count > LINES_MAX {
                let omitted = *count - LINES_MAX;
                let text = format!("palisade: left out {omitted} earlier lines like the next one");
                stderr::write_line(json_log::count_or(
                    text,
                    "left out earlier lines like the next one",
                    omitted,
                ));
            }
            (*began, *count) = (Instant::now(), 0);
        }
        *count += 1;
        *count <= LINES_MAX
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::Layer;
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    #[test]
    fn line_after_a_disabled_check_is_written() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lines = tracing_subscriber::fmt::layer().with_writer(file.reopen().unwrap());
        let subscriber = tracing_subscriber::registry().with(lines.with_filter(LogLimit::default()));
        tracing::subscriber::with_default(subscriber, || {
            // These checks count as lines, so the filter answers "no" to the last one. That must not affect the next event.
            for _ in 0..=LINES_MAX {
                let _ = tracing::enabled!(Level::WARN);
            }
            tracing::info!("stopping");
        });
        assert!(std::fs::read_to_string(file.path()).unwrap().contains("stopping"));
    }

    #[test]
    fn repeated_warning_is_left_out_and_others_are_written() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lines = tracing_subscriber::fmt::layer().with_writer(file.reopen().unwrap());
        let subscriber = tracing_subscriber::registry().with(lines.with_filter(LogLimit::default()));
        tracing::subscriber::with_default(subscriber, || {
            (0..200).for_each(|_| tracing::warn!("repeated"));
            tracing::warn!("another");
        });
        let log = std::fs::read_to_string(file.path()).unwrap();
        assert_eq!((log.matches("repeated").count(), log.matches("another").count()), (50, 1));
    }
}
