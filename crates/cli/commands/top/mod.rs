//! `palisade top`: a live view of the cluster and its busiest locks.
//!
//! `page` turns the responses of the API into text. `live` shows it on a terminal and reacts to keys. Without a terminal,
//! the page is printed again and again.

mod live;
mod page;

use std::io::{self, IsTerminal};
use std::time::Duration;

use clap::Args;
use palisade_client::Client;
use palisade_proto::v1;
use serde::Serialize;
use tokio::time::Instant;

use super::status;
use crate::args::{Format, Globals, duration};
use crate::cluster::endpoints::connect;
use crate::display::incident_details;
use crate::display::repeat::{RepeatArgs, repeat};
use crate::exit::Exit;
use crate::exit::failure::Failure;

/// Maximum number of rejection reports to request. Each is about one stale holder. By default, the cluster remembers at most this
/// many.
const REJECTIONS_MAX: u32 = 1_000;

/// `palisade top`
#[derive(Debug, Args)]
#[command(after_help = "\
Locks with the longest queues are listed first. PAUSE is the holder process's longest pause, marked with ! if it reached \
half the TTL. LEFT is the shortest time that remained on the holder's local lease when it sent a keepalive. REJECTED counts \
the writes from the lock's stale holders that resources rejected; those holders are listed below the table.

Press q to quit, / to filter locks by prefix, and the arrow keys to scroll. With -o json or --once, the command prints once \
and exits.

Exit codes: 0 healthy or degraded, 1 no quorum, 3 no response in time.")]
pub(crate) struct TopArgs {
    /// Refresh interval
    #[arg(long, value_name = "INTERVAL", value_parser = duration, default_value = "1s")]
    pub(crate) every: Duration,
    /// Print once and exit
    #[arg(long)]
    pub(crate) once: bool,
    /// Maximum number of locks to show at a time
    #[arg(long, default_value_t = 30, value_parser = crate::args::values::count::<usize>)]
    pub(crate) limit: usize,
}

/// The responses of the API for one update of the page. This is also the output of `-o json`.
#[derive(Serialize)]
struct Snapshot {
    status: v1::GetStatusResponse,
    locks: v1::ListLocksResponse,
    sessions: v1::ListSessionsResponse,
    rejections: v1::ListRejectionsResponse,
    accepted_late_writes: Vec<v1::AcceptedLateWrite>,
    /// Rate of committed log entries since the previous snapshot. `None` for the first one.
    #[serde(skip)]
    entries_per_second: Option<f64>,
}

/// Requests snapshots, and remembers the last commit index to calculate a rate.
struct Source<'a> {
    client: &'a Client,
    /// The time and the commit index of the previous snapshot.
    previous: Option<(Instant, u64)>,
}

pub(crate) async fn run(globals: &Globals, arguments: &TopArgs) -> Result<Exit, Failure> {
    let client = connect(globals).await?;
    let mut source = Source { client: &client, previous: None };
    let once = arguments.once || globals.output == Format::Json;
    if !once && io::stdin().is_terminal() && io::stdout().is_terminal() {
        return live::run(globals, source, arguments).await;
    }
    let interval = RepeatArgs { watch: (!once).then_some(arguments.every) };
    repeat(globals, &interval, async |output| {
        let snapshot = source.snapshot("").await?;
        output.print(|output| page::all(output, &snapshot, arguments.limit), &snapshot)?;
        Ok(if snapshot.status.serving { Exit::OK } else { Exit::NO })
    })
    .await
}

impl Source<'_> {
    /// Requests the current state, with only those locks that have this prefix.
    async fn snapshot(&mut self, prefix: &str) -> Result<Snapshot, Failure> {
        let status = self.client.status(false).await?;
        // A limit of 0 selects the default of 1,000, and the API lists locks by name. So if there are more locks, the page shows
        // only the busiest ones among the first 1,000 names.
        let locks = self.client.list_locks(prefix, 0, "").await?;
        let sessions = self.client.list_sessions("", 0, 0).await?;
        let request = v1::ListRejectionsRequest {
            prefix: prefix.to_owned(),
            limit: REJECTIONS_MAX,
            ..v1::ListRejectionsRequest::default()
        };
        let rejections = self.client.list_rejections(request).await?;
        let accepted_late_writes = incident_details::recent_late_writes(self.client, prefix).await;
        let (now, committed) = (Instant::now(), status::committed(&status));
        let previous = self.previous.replace((now, committed));
        let entries_per_second = previous.map(|(then, earlier)| {
            committed.saturating_sub(earlier) as f64 / now.duration_since(then).as_secs_f64().max(0.001)
        });
        Ok(Snapshot { status, locks, sessions, rejections, accepted_late_writes, entries_per_second })
    }
}
