//! `palisade sessions`: live sessions, and what their processes reported about themselves.

use clap::Args;
use palisade_proto::v1;

use crate::args::Globals;
use crate::cluster::client;
use crate::display::columns::Columns;
use crate::display::repeat::{RepeatArgs, repeat};
use crate::display::view;
use crate::exit::Exit;
use crate::exit::failure::Failure;

const COLUMNS: Columns = Columns {
    header: &["SESSION", "CLIENT", "TTL", "LEASE", "HOLDS", "WAITS", "OPENED", "PAUSE", "LEFT"],
    names: &["CLIENT"],
    optional: &["LEFT", "TTL", "PAUSE", "OPENED", "LEASE", "WAITS", "HOLDS"],
};

/// `palisade sessions`
#[derive(Debug, Args)]
#[command(after_help = "\
PAUSE is the client process's longest pause. LEFT is the shortest time that remained on its local lease when it sent a \
keepalive; a small value means that the client nearly had to stop working.

Exit codes: 0 listed, 3 no response in time.")]
pub(crate) struct SessionsArgs {
    /// Show only sessions whose client name has this prefix
    #[arg(default_value = "", hide_default_value = true)]
    pub(crate) client: String,
    /// Maximum number of sessions to list
    #[arg(long, default_value_t = 1_000, value_parser = crate::args::values::count::<u32>)]
    pub(crate) limit: u32,
    /// Show only sessions after this ID, taken from the previous page
    #[arg(long, value_name = "SESSION", default_value_t = 0, hide_default_value = true, value_parser = crate::args::values::count::<u64>)]
    pub(crate) after: u64,
    #[command(flatten)]
    pub(crate) repeat: RepeatArgs,
}

pub(crate) async fn run(globals: &Globals, arguments: &SessionsArgs) -> Result<Exit, Failure> {
    let client = client(globals)?;
    repeat(globals, &arguments.repeat, async |output| {
        let list = client.list_sessions(&arguments.client, arguments.limit, arguments.after).await?;
        output.print(|_| lines(&list), &list)?;
        Ok(Exit::OK)
    })
    .await
}

fn lines(list: &v1::ListSessionsResponse) -> String {
    let mut text = COLUMNS.table(list.sessions.iter().map(row));
    if list.more
        && let Some(last) = list.sessions.last()
    {
        text.push_str(&format!("\nnext page: --after {}", last.session));
    }
    text
}

fn row(session: &v1::Session) -> [String; 9] {
    let dash = || "–".to_owned();
    let health = session.health.as_ref();
    [
        session.session.to_string(),
        session.client.clone(),
        view::millis(session.ttl_ms),
        // 0 means that the remaining time is unknown.
        if session.lease_remaining_ms > 0 { view::millis(session.lease_remaining_ms) } else { dash() },
        session.holding.to_string(),
        session.waiting.to_string(),
        format!("{} ago", view::ago(session.opened_at_us)),
        health.map_or_else(dash, |health| view::millis(health.pause_longest_ms)),
        health.and_then(|health| health.remaining_min_ms).map_or_else(dash, view::millis),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_show_pauses_and_short_leases() {
        let health = v1::ProcessHealth {
            pause_longest_ms: 900,
            remaining_min_ms: Some(4_000),
            ..v1::ProcessHealth::default()
        };
        let paused = v1::Session {
            session: 7,
            client: "worker-b".into(),
            ttl_ms: 10_000,
            holding: 2,
            health: Some(health),
            ..v1::Session::default()
        };
        let row = row(&paused);
        assert_eq!([&row[0], &row[1], &row[3], &row[4]], ["7", "worker-b", "–", "2"]);
        assert_eq!([&row[7], &row[8]], ["0.9s", "4.0s"]);
        let list = v1::ListSessionsResponse { sessions: vec![paused], more: true, index: 9 };
        assert!(lines(&list).ends_with("next page: --after 7"));
    }
}
