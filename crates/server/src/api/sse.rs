//! Implements `GET /v1/watch`, which sends a watch as server-sent events, for browsers and `curl -N`.

use axum::body::Body;
use axum::extract::{Extension, Query, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use axum::response::{IntoResponse, Response};
use futures_util::{Stream, StreamExt};
use palisade_proto::convert::error::error_of;
use palisade_proto::json::problem as problem_document;
use palisade_proto::v1::{self, watch_response::Event};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tonic::Status;

use super::Api;
use super::http::problem;
use crate::error;
use crate::node_state::Authenticated;

/// After this time in milliseconds, a browser that lost its stream opens a new one.
const RETRY_MS: u32 = 1_000;

/// The query string. `lock`, `prefix`, `snapshot` and `oldest` have the same meaning as in `WatchRequest`.
#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
#[derive(Default)]
pub(super) struct WatchQuery {
    lock: String,
    prefix: String,
    snapshot: bool,
    oldest: bool,
    /// If true, snapshots omit empty fields.
    compact: bool,
    /// The `id` of the last event that the caller got.
    after: Option<String>,
}

pub(super) async fn watch(
    State(api): State<Api>,
    Extension(authenticated): Extension<Authenticated>,
    headers: HeaderMap,
    query: Result<Query<WatchQuery>, axum::extract::rejection::QueryRejection>,
) -> Response {
    match open(&api, authenticated, &headers, query.map(|query| query.0).map_err(|why| why.body_text())).await
    {
        Ok(response) => response,
        Err(error) => problem(&error),
    }
}

async fn open(
    api: &Api,
    authenticated: Authenticated,
    headers: &HeaderMap,
    query: Result<WatchQuery, String>,
) -> Result<Response, v1::Error> {
    let query = query.map_err(|why| error::bad_argument(palisade_proto::json::explain(&why)))?;
    // A browser that lost its stream repeats the original request, and adds the ID of its last event in this header. The watch
    // then resumes after that event, and ignores `snapshot` and `oldest`.
    let last = headers.get("last-event-id").and_then(|id| id.to_str().ok()).filter(|id| !id.is_empty());
    let after = last.or(query.after.as_deref()).map(read_position).transpose()?;
    let [snapshot, oldest] = [query.snapshot, query.oldest].map(|start| start && after.is_none());
    let request = v1::WatchRequest { lock: query.lock, prefix: query.prefix, after, snapshot, oldest };
    let mut frames = api.open_watch(authenticated, &request).await?;
    // Wait for the first message, so that a watch that can't begin fails with an HTTP error. Later errors are sent as events.
    let first = frames.next().await.ok_or_else(error::no_quorum)?.map_err(|status| from_status(&status))?;
    let events =
        futures_util::stream::once(async { Ok(first) }).chain(frames).map(move |message| match message {
            Ok(v1::WatchResponse { event: Some(Event::Snapshot(part)) }) if query.compact => {
                snapshot_event(&part, &compact(&part))
            }
            Ok(message) => events(message),
            Err(status) => event("error", None, &problem_document(&from_status(&status))),
        });
    Ok(respond(events))
}

/// Returns a response that sends these server-sent events.
pub(super) fn respond(events: impl Stream<Item = String> + Send + 'static) -> Response {
    let retry_line = futures_util::stream::once(async { format!("retry: {RETRY_MS}\n\n") });
    let body = Body::from_stream(retry_line.chain(events).map(Ok::<_, std::convert::Infallible>));
    let headers = [
        (header::CONTENT_TYPE, HeaderValue::from_static("text/event-stream")),
        (header::CACHE_CONTROL, HeaderValue::from_static("no-store")),
        // Otherwise some proxies collect the body before they pass it on.
        (HeaderName::from_static("x-accel-buffering"), HeaderValue::from_static("no")),
    ];
    (headers, body).into_response()
}

pub(super) fn from_status(status: &Status) -> v1::Error {
    error_of(status).unwrap_or_else(|| error::internal(status.message()))
}

/// Formats a watch message as server-sent events. Each log entry is a separate event with its own `id`, so that the caller can
/// resume after it.
fn events(message: v1::WatchResponse) -> String {
    match message.event {
        Some(Event::Entries(batch)) => {
            let texts = batch.entries.iter().map(|entry| {
                let position = v1::LogPosition { incarnation: batch.incarnation.clone(), index: entry.index };
                event("entry", Some(&position), entry)
            });
            texts.collect()
        }
        Some(Event::Resync(resync)) => event("resync", None, &resync),
        Some(Event::Snapshot(part)) => snapshot_event(&part, &part),
        Some(Event::Progress(position)) => event("progress", Some(&position), &position),
        None => String::new(),
    }
}

/// Formats one part of a snapshot. Only the last part has an `id`, because a caller whose stream breaks earlier needs the whole
/// snapshot again.
fn snapshot_event(part: &v1::LockSnapshot, data: &impl Serialize) -> String {
    event("snapshot", part.position.as_ref().filter(|_| part.last), data)
}

/// Returns a part of a snapshot as shorter JSON. Each lock omits its empty fields, and also `index` and `token_base`, which are
/// the same for all locks.
fn compact(part: &v1::LockSnapshot) -> Value {
    let mut part = json!(part);
    for lock in part["locks"].as_array_mut().into_iter().flatten() {
        (lock["index"], lock["token_base"]) = (Value::Null, Value::Null);
        remove_empty_fields(lock);
    }
    part
}

fn remove_empty_fields(value: &mut Value) {
    match value {
        Value::Array(elements) => elements.iter_mut().for_each(remove_empty_fields),
        Value::Object(fields) => fields.retain(|_, field| {
            remove_empty_fields(field);
            !(field.is_null() || *field == false || *field == 0 || *field == "" || *field == json!([]))
        }),
        _ => {}
    }
}

fn event(name: &str, position: Option<&v1::LogPosition>, data: &impl Serialize) -> String {
    let id = position.map(|position| format!("id: {}\n", write_position(position))).unwrap_or_default();
    // Compact JSON has no line breaks, so one `data` field is enough.
    let data = serde_json::to_string(data).unwrap_or_default();
    format!("event: {name}\n{id}data: {data}\n\n")
}

fn write_position(position: &v1::LogPosition) -> String {
    format!("{}:{}", position.incarnation, position.index)
}

pub(super) fn read_position(text: &str) -> Result<v1::LogPosition, v1::Error> {
    let (incarnation, index) = text.rsplit_once(':').unwrap_or(("", text));
    let index = index.parse().map_err(|_| {
        error::bad_argument(format!("{text:?} is not a position; use the `id` of an event, or an index"))
    })?;
    Ok(v1::LogPosition { incarnation: incarnation.to_owned(), index })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(index: u64) -> v1::LogPosition {
        v1::LogPosition { incarnation: "a5".repeat(16), index }
    }

    fn text(event: Event) -> String {
        events(v1::WatchResponse { event: Some(event) })
    }

    #[test]
    fn a_position_can_be_read_back() {
        for position in [at(52), v1::LogPosition { incarnation: String::new(), index: 52 }] {
            assert_eq!(read_position(&write_position(&position)), Ok(position));
        }
        assert_eq!(read_position("52").map(|position| position.index), Ok(52));
        for bad in ["", "now", "1:", ":x"] {
            assert!(read_position(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn each_entry_is_an_event_with_its_position() {
        let entries = [34, 36].map(|index| v1::LockEntry { index, ..v1::LockEntry::default() });
        let entries = v1::LockEntries { incarnation: at(0).incarnation, entries: entries.to_vec() };
        let text = text(Event::Entries(entries));
        let ids: Vec<_> = text.lines().filter_map(|line| line.strip_prefix("id: ")).collect();
        assert_eq!(ids, [write_position(&at(34)), write_position(&at(36))]);
        assert_eq!(text.matches("\n\n").count(), 2);
    }

    #[test]
    fn only_the_last_part_of_a_snapshot_moves_the_position() {
        let part =
            |last| Event::Snapshot(v1::LockSnapshot { locks: Vec::new(), position: Some(at(52)), last });
        assert!(!text(part(false)).contains("id: "));
        assert!(text(part(true)).contains(&format!("id: {}\n", write_position(&at(52)))));
    }
}
