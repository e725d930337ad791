//! `palisade watch`: prints lock events as they happen.

use std::io::{self, Write};
use std::pin::pin;
use std::str::FromStr;

use clap::Args;
use palisade_client::watch::{Filter, From as Start, Position, WatchUpdate};
use palisade_core::ids::{Incarnation, LockName, WallTime};
use palisade_proto::convert::common::wall_time;
use palisade_proto::v1::watch_response::Event;
use palisade_proto::v1::{self, lock_event::Kind, resync::Reason};

use crate::args::{Format, Globals};
use crate::cluster::endpoints::connect;
use crate::display::terminal::stdout_closed;
use crate::display::{columns, view};
use crate::exit::Exit;
use crate::exit::failure::Failure;

/// `palisade watch`
#[derive(Debug, Args)]
#[command(after_long_help = "\
Prints one event per line. With -o json, each line is a message from the API's `watch` call.

To resume a watch, pass the last log index that you saw (the second column) to --from. If you pass INCARNATION:INDEX, the \
watch also detects whether the cluster has been bootstrapped again, which starts a new log. The incarnation is included in \
the -o json output.

If a node fails, the watch continues on another node without missing events. If that node no longer has all the events, the \
watch says so and prints the current state.

Exit codes: 0 printed --count events, 3 no node responded within --timeout.")]
pub(crate) struct WatchArgs {
    /// Name of the lock
    #[arg(required_unless_present = "prefix", conflicts_with = "prefix")]
    pub(crate) name: Option<String>,
    /// Watch all locks with this prefix; an empty prefix matches all locks
    #[arg(long)]
    pub(crate) prefix: Option<String>,
    /// Resume after this position, INDEX or INCARNATION:INDEX; 0 starts at the oldest known event [default: now]
    #[arg(long, value_name = "POSITION", conflicts_with = "snapshot")]
    pub(crate) from: Option<FromPosition>,
    /// Print the current state first
    #[arg(long)]
    pub(crate) snapshot: bool,
    /// Exit after this many events
    #[arg(long, value_name = "EVENTS", value_parser = crate::args::values::count::<u64>)]
    pub(crate) count: Option<u64>,
}

/// The argument of `--from`: INDEX or INCARNATION:INDEX.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FromPosition(Position);

impl FromStr for FromPosition {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (incarnation, index) = match text.rsplit_once(':') {
            Some((incarnation, index)) => (Some(incarnation.parse::<Incarnation>()?), index),
            None => (None, text),
        };
        let index = crate::args::values::count(index).map_err(|_| format!("{index:?} is not a log index"))?;
        Ok(Self(Position { incarnation, index }))
    }
}

pub(crate) async fn run(globals: &Globals, arguments: &WatchArgs) -> Result<Exit, Failure> {
    let filter = match (&arguments.name, &arguments.prefix) {
        (Some(name), _) => {
            Filter::Lock(LockName::new(name).map_err(|error| Failure::new(Exit::USAGE, error))?)
        }
        (None, prefix) => Filter::Prefix(prefix.clone().unwrap_or_default()),
    };
    let from = match arguments.from {
        Some(FromPosition(Position { incarnation: None, index: 0 })) => Start::Oldest,
        Some(FromPosition(position)) => Start::After(position),
        None if arguments.snapshot => Start::Snapshot,
        None => Start::Now,
    };
    let mut watch = connect(globals).await?.watch(filter, from);
    let mut stdout_closed = pin!(stdout_closed());
    let mut seen = 0;
    while arguments.count.is_none_or(|count| seen < count) {
        let update = tokio::select! {
            update = watch.next() => update?,
            () = &mut stdout_closed => break,
        };
        if let WatchUpdate::Entry(entry) = &update {
            seen += u64::try_from(entry.events.len()).unwrap_or(u64::MAX);
        }
        // `position` is `None` only before the first update, so this never skips one.
        let Some(position) = watch.position() else { continue };
        let lines = match globals.output {
            Format::Table => {
                let lines = text_lines(&update, globals.verbose > 0, position);
                lines.iter().map(|line| columns::hanging(line)).collect::<Vec<_>>()
            }
            Format::Json => messages(update, position)
                .map(|event| crate::output::json_line(&v1::WatchResponse { event: Some(event) }))
                .collect::<Result<_, _>>()?,
        };
        let mut out = io::stdout().lock();
        for line in lines {
            writeln!(out, "{line}")?;
        }
    }
    Ok(Exit::OK)
}

fn text_lines(update: &WatchUpdate, verbose: bool, position: Position) -> Vec<String> {
    match update {
        WatchUpdate::Entry(entry) => {
            let at = wall_time(WallTime(entry.wall_us));
            entry.events.iter().map(|event| format!("{at}  {:>8}  {}", entry.index, line(event))).collect()
        }
        WatchUpdate::Snapshot { missing, locks } => {
            let reason = missing.map_or_else(String::new, |reason| format!("{}; ", missing_reason(reason)));
            let nothing = if locks.is_empty() { " all locks are free" } else { "" };
            let head = format!("{reason}state at index {}:{nothing}", position.index);
            std::iter::once(head).chain(locks.iter().map(view::lines)).collect()
        }
        WatchUpdate::Progress if verbose => vec![format!("no other events up to index {}", position.index)],
        WatchUpdate::Progress => Vec::new(),
    }
}

/// Converts an update of the client library back to messages of the API, for `-o json`. If a snapshot replaces events that
/// were missed, a `Resync` message with the reason comes before it.
fn messages(update: WatchUpdate, position: Position) -> impl Iterator<Item = Event> {
    let incarnation = position.incarnation.map(|id| id.to_string()).unwrap_or_default();
    let at = v1::LogPosition { incarnation: incarnation.clone(), index: position.index };
    let (first, event) = match update {
        WatchUpdate::Entry(entry) => {
            (None, Event::Entries(v1::LockEntries { incarnation, entries: vec![entry] }))
        }
        WatchUpdate::Snapshot { missing, locks } => (
            missing.map(|reason| Event::Resync(v1::Resync { reason: reason.into() })),
            Event::Snapshot(v1::LockSnapshot { locks, position: Some(at), last: true }),
        ),
        WatchUpdate::Progress => (None, Event::Progress(at)),
    };
    first.into_iter().chain([event])
}

fn missing_reason(reason: Reason) -> &'static str {
    match reason {
        Reason::Incarnation => "events can be missing, because the cluster was bootstrapped again",
        Reason::TooOld => "events are missing, because the node doesn't store them any longer",
        Reason::Rights => "your permissions have changed",
        Reason::Gap | Reason::Unspecified => "events are missing",
    }
}

fn line(event: &v1::LockEvent) -> String {
    let who = format!("{} (session {})", view::client(&event.client), event.session);
    let (word, rest) = match event.kind() {
        Kind::Queued => ("queued", who),
        Kind::Granted => ("granted", format!("token {}  {who}", event.token)),
        Kind::HoldEnded => {
            (view::ended(event.ended).unwrap_or("ended"), format!("token {}  {who}", event.token))
        }
        Kind::WaitEnded => ("wait ended", format!("{}  {who}", view::ended(event.ended).unwrap_or("ended"))),
        Kind::DelayStarted => ("delay started", format!("for {}", view::millis(event.delay_ms))),
        Kind::DelayEnded => ("delay ended", format!("began at index {}", event.begin_index)),
        Kind::MetadataSet => ("metadata", format!("{}  {who}", event.metadata.escape_debug())),
        Kind::Broken => ("broken", format!("token {}  by {}", event.token, event.by)),
        Kind::CapacitySet => ("capacity", format!("{} slots", event.capacity)),
        // The resource rejects the tokens of earlier holders now, so the lock-delay can end early.
        Kind::FloorConfirmed => ("confirmed", format!("by resource {}", event.by)),
        Kind::Unspecified => ("unknown", String::new()),
    };
    format!("{word:<13}  {}  {rest}", view::slot_name(&event.lock, event.slot))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn granted() -> v1::LockEvent {
        v1::LockEvent {
            kind: Kind::Granted.into(),
            lock: "orders/7".into(),
            session: 7,
            number: 1,
            client: "billing-3".into(),
            token: 34,
            mode: v1::Mode::Exclusive.into(),
            ..v1::LockEvent::default()
        }
    }

    #[test]
    fn a_position_is_an_index_with_an_optional_incarnation() {
        let of = |text: &str| text.parse::<FromPosition>().map(|from| (from.0.incarnation, from.0.index));
        assert_eq!(of("52"), Ok((None, 52)));
        let incarnation = Incarnation([0xa5; 16]);
        assert_eq!(of(&format!("{incarnation}:52")), Ok((Some(incarnation), 52)));
        for bad in ["", "x", "abc:52", "1:2:3"] {
            assert!(of(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_line_shows_the_event_the_token_and_the_client() {
        assert_eq!(line(&granted()), "granted        orders/7  token 34  billing-3 (session 7)");
        let ended =
            v1::LockEvent { kind: Kind::HoldEnded.into(), ended: v1::EndReason::Expired.into(), ..granted() };
        assert_eq!(line(&ended), "expired        orders/7  token 34  billing-3 (session 7)");
        let delay_started = v1::LockEvent {
            kind: Kind::DelayStarted.into(),
            lock: "orders/7".into(),
            delay_ms: 15_000,
            ..v1::LockEvent::default()
        };
        assert_eq!(line(&delay_started), "delay started  orders/7  for 15.0s");
    }

    #[test]
    fn missing_events_are_reported_before_the_snapshot() {
        let position = Position { incarnation: Some(Incarnation([0xa5; 16])), index: 34 };
        let update = WatchUpdate::Snapshot { missing: Some(Reason::Gap), locks: Vec::new() };
        let written: Vec<_> = messages(update, position)
            .map(|event| serde_json::to_value(v1::WatchResponse { event: Some(event) }).expect("JSON"))
            .collect();
        assert_eq!(written[0], serde_json::json!({ "resync": { "reason": "gap" } }));
        assert_eq!(written[1]["snapshot"]["position"]["index"], 34);
        let entry = v1::LockEntry { index: 34, wall_us: 5, events: vec![granted()] };
        let event = messages(WatchUpdate::Entry(entry), position).next().expect("one message");
        let written = serde_json::to_value(v1::WatchResponse { event: Some(event) }).expect("JSON");
        let (entries, event) = (&written["entries"], &written["entries"]["entries"][0]["events"][0]);
        assert_eq!((&event["kind"], &event["token"]), (&"granted".into(), &34.into()));
        assert_eq!(entries["incarnation"], Incarnation([0xa5; 16]).to_string());
    }
}
