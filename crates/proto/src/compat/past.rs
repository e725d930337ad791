//! Events, the history, incidents and rejected writes.

use serde_json::{Value, json};

use super::{each, ended, payload, some, wide};
use crate::convert::common::mode_word;
use crate::v1::{self, lock_event::Kind, resync::Reason};

pub fn position(position: &v1::LogPosition) -> String {
    match position.incarnation.as_str() {
        "" => position.index.to_string(),
        incarnation => format!("{incarnation}:{}", position.index),
    }
}

/// Returns why a watch has missed events.
pub fn missing(reason: Reason) -> &'static str {
    match reason {
        Reason::Incarnation => "incarnation",
        Reason::TooOld => "too_old",
        Reason::Gap | Reason::Rights | Reason::Unspecified => "gap",
    }
}

pub fn entry(entry: &v1::LockEntry) -> Value {
    json!({ "index": wide(entry.index), "wall_us": wide(entry.wall_us), "events": each(&entry.events, event) })
}

fn event(event: &v1::LockEvent) -> Value {
    let kind = event.kind();
    let word = match kind {
        Kind::Queued => "queued",
        Kind::Granted => "granted",
        Kind::HoldEnded => ended(event.ended).unwrap_or("ended"),
        Kind::WaitEnded => "wait ended",
        Kind::DelayStarted => "delay started",
        Kind::DelayEnded => "delay ended",
        Kind::MetadataSet => "metadata",
        Kind::Broken => "broken",
        Kind::CapacitySet => "capacity",
        Kind::FloorConfirmed => "confirmed",
        Kind::Unspecified => "unknown",
    };
    let has_slot = !matches!(kind, Kind::Queued | Kind::WaitEnded | Kind::MetadataSet | Kind::CapacitySet);
    let has_token = matches!(kind, Kind::Granted | Kind::HoldEnded | Kind::Broken);
    json!({
        "event": word,
        "lock": event.lock,
        "slot": has_slot.then_some(event.slot),
        "session": some(event.session),
        "number": some(event.number),
        "client": (event.session != 0).then_some(&event.client),
        "token": has_token.then(|| wide(event.token)),
        "mode": (kind == Kind::Granted).then(|| mode_word(event.mode)),
        "ended": ended(event.ended),
        "delay_ms": (kind == Kind::DelayStarted).then(|| wide(event.delay_ms)),
        "began": (kind == Kind::DelayEnded).then(|| wide(event.begin_index)),
        "metadata": payload(&event.metadata),
        "by": (!event.by.is_empty()).then_some(&event.by),
        "capacity": (kind == Kind::CapacitySet).then_some(event.capacity),
    })
}

pub fn history(lock: &str, page: &v1::GetHistoryResponse) -> Value {
    json!({
        "lock": lock,
        "holds": each(&page.holds, hold),
        "more": page.more,
        "expired_known_after": wide(page.lost_known_after),
        "others_known_after": wide(page.others_known_after),
        "applied": wide(page.index),
    })
}

pub fn audit(page: &v1::ListIncidentsResponse) -> Value {
    let boundaries = each(&page.incidents, |incident| {
        json!({
            "ended": incident.lost.as_ref().map(hold),
            "next": incident.next.as_ref().map(|next| json!({
                "session": wide(next.session),
                "client": next.client,
                "token": wide(next.token),
                "granted_at_us": wide(next.granted_at_us),
                "holds": incident.next_holds,
            })),
        })
    });
    json!({
        "boundaries": boundaries,
        "more": page.more,
        "known_after": wide(page.known_after),
        "applied": wide(page.index),
    })
}

pub fn hold(hold: &v1::EndedHold) -> Value {
    json!({
        "number": wide(hold.id),
        "lock": hold.lock,
        "slot": hold.slot,
        "mode": mode_word(hold.mode),
        "session": wide(hold.session),
        "acquisition": wide(hold.number),
        "client": hold.client,
        "token": wide(hold.token),
        "grant_index": wide(hold.grant_index),
        "granted_at_us": wide(hold.granted_at_us),
        "ended": ended(hold.ended).unwrap_or("ended"),
        "end_index": wide(hold.end_index),
        "ended_at_us": wide(hold.ended_at_us),
    })
}

pub fn rejections(list: &v1::ListRejectionsResponse) -> Value {
    json!({
        "rejections": each(&list.rejections, rejection),
        "more": list.more,
        "known_since_us": wide(list.known_since_us),
        "forgotten": wide(list.forgotten),
    })
}

pub(super) fn rejection(rejection: &v1::Rejection) -> Value {
    let stale = rejection.stale.clone().unwrap_or_default();
    json!({
        "guard": rejection.resource,
        "lock": stale.lock,
        "slot": stale.slot,
        "client": stale.client,
        "session": some(stale.session),
        "number": some(stale.number),
        "presented": wide(stale.token),
        "mark": wide(stale.lowest_accepted),
        "by": if stale.by_floor { "floor" } else { "mark" },
        "gap_max": wide(rejection.gap_max),
        "count": wide(stale.count),
        "first_at_us": wide(rejection.first_at_us),
        "last_at_us": wide(rejection.last_at_us),
        "last_ago_ms": wide(rejection.last_ago_ms),
        "storm": rejection.storm,
    })
}
