//! The routes that watch locks: a stream of server-sent events, and a call that waits for the next entries.

use axum::http::HeaderMap;
use futures_util::StreamExt;
use palisade_proto::compat::{self, wide};
use palisade_proto::v1::{self, watch_response::Event};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use super::{Answer, Call, ok};
use crate::api::sse;
use crate::error::{self, bad_argument};

impl Call {
    /// `last` is the ID of the last event that a browser got before it lost its stream.
    fn watch_request(&mut self, last: Option<&str>) -> Result<v1::WatchRequest, v1::Error> {
        let mut request = match (self.fields.optional::<String>("name")?, self.fields.optional("prefix")?) {
            (Some(lock), None) if !lock.is_empty() => {
                v1::WatchRequest { lock, ..v1::WatchRequest::default() }
            }
            (None, Some(prefix)) => v1::WatchRequest { prefix, ..v1::WatchRequest::default() },
            _ => return Err(bad_argument("set either `name` or `prefix`; an empty prefix means all locks")),
        };
        let from: Option<String> = self.fields.optional("from")?;
        match last.or(from.as_deref()) {
            None | Some("now") => {}
            Some("snapshot") => request.snapshot = true,
            Some(position) => request.after = Some(sse::read_position(position)?),
        }
        self.fields.finish().map(|()| request)
    }

    pub(super) async fn watch(mut self, headers: &HeaderMap) -> Answer {
        let last = headers.get("last-event-id").and_then(|id| id.to_str().ok()).filter(|id| !id.is_empty());
        let request = self.watch_request(last)?;
        let mut frames = self.api.open_watch(self.authenticated, &request).await?;
        // A watch that can't begin fails with an HTTP error. Later errors are sent as events.
        let first = event_of(frames.next().await)?;
        let later = frames.map(|message| event_of(Some(message)));
        let mut missing = None;
        let texts =
            futures_util::stream::once(async { Ok(first) }).chain(later).map(move |event| match event {
                Ok(event) => text(&event, &mut missing),
                Err(error) => format!("event: error\ndata: {}\n\n", compat::problem(&error)),
            });
        Ok(sse::respond(texts))
    }

    pub(super) async fn events(mut self) -> Answer {
        let until = Instant::now() + self.poll_time()?;
        let mut request = self.watch_request(None)?;
        if request.snapshot {
            return Err(bad_argument("only /v1/watch can start with a snapshot; /v1/locks lists the locks"));
        }
        let mut frames = self.api.open_watch(self.authenticated.clone(), &request).await?;
        // The caller needs a position, so the first message is awaited even after the time has passed.
        let (mut event, mut missing) = (event_of(frames.next().await)?, None);
        let (position, entries) = loop {
            match event {
                Event::Entries(v1::LockEntries { incarnation, entries }) => {
                    let index = entries.last().map_or(0, |entry| entry.index);
                    break (v1::LogPosition { incarnation, index }, entries);
                }
                Event::Progress(position) if missing.is_some() => break (position, Vec::new()),
                Event::Progress(position) => match timeout_at(until, frames.next()).await {
                    Ok(next) => event = event_of(next)?,
                    Err(_) => break (position, Vec::new()),
                },
                // The caller gets the current position instead of the snapshot that would follow.
                Event::Resync(resync) => {
                    drop(frames);
                    (missing, request.after) = (Some(compat::missing(resync.reason())), None);
                    frames = self.api.open_watch(self.authenticated.clone(), &request).await?;
                    event = event_of(frames.next().await)?;
                }
                Event::Snapshot(_) => {
                    return Err(error::internal("the watch got a snapshot without a resync"));
                }
            }
        };
        ok(&json!({
            "position": compat::position(&position),
            "index": wide(position.index),
            "missing": missing,
            "entries": entries.iter().map(compat::entry).collect::<Value>(),
        }))
    }
}

fn event_of(message: Option<Result<v1::WatchResponse, Status>>) -> Result<Event, v1::Error> {
    let message = message.ok_or_else(error::no_quorum)?.map_err(|status| sse::from_status(&status))?;
    message.event.ok_or_else(|| error::internal("the watch got an empty message"))
}

/// Formats server-sent events. `missing` keeps the reason of a gap for the snapshot that follows it.
fn text(event: &Event, missing: &mut Option<&'static str>) -> String {
    match event {
        Event::Entries(batch) => {
            let texts = batch.entries.iter().map(|entry| {
                let position = v1::LogPosition { incarnation: batch.incarnation.clone(), index: entry.index };
                format_event("entry", Some(&position), compat::entry(entry))
            });
            texts.collect()
        }
        Event::Progress(position) => {
            format_event("progress", Some(position), json!({ "index": wide(position.index) }))
        }
        Event::Resync(resync) => {
            *missing = Some(compat::missing(resync.reason()));
            String::new()
        }
        Event::Snapshot(part) => {
            let locks: Value = part.locks.iter().map(compat::lock).collect();
            let data = json!({ "missing": missing, "last": part.last, "locks": locks });
            missing.take_if(|_| part.last);
            format_event("snapshot", part.position.as_ref().filter(|_| part.last), data)
        }
    }
}

fn format_event(name: &str, position: Option<&v1::LogPosition>, mut data: Value) -> String {
    let Some(position) = position.map(compat::position) else {
        return format!("event: {name}\ndata: {data}\n\n");
    };
    data["position"] = position.as_str().into();
    format!("event: {name}\nid: {position}\ndata: {data}\n\n")
}
