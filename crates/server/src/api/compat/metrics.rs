//! Adds the earlier names to the text of the metrics.
//!
//! `/metrics` has each renamed metric under both names. A metric that kept its name but has other labels can't be there twice,
//! because sums would double. So only `/metrics?format=v1` has the earlier labels, in place of today's.

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};

/// Today's name and the earlier name of each family, without `palisade_` and `_total`.
const RENAMED: [(&str, &str); 13] = [
    ("deadlocks", "wait_cycles"),
    ("deadlock_searches_aborted", "cycle_searches_given_up"),
    ("session_expirations_with_locks", "session_expirations_working"),
    ("holder_lease_remaining_ratio", "holder_left_ttl_ratio"),
    ("slots_held", "locks_held"),
    ("slots_in_lock_delay", "lock_delays"),
    ("checkpoint_bytes", "baton_bytes"),
    ("leadership_check_seconds", "keepalive_round_seconds"),
    ("proposals_pending_bytes", "proposals_undecided_bytes"),
    ("log_fsync_seconds", "flush_seconds"),
    ("rejection_storms", "rejection_storms_begun"),
    ("watch_streams_dropped", "watch_cuts"),
    ("watch_resyncs", "watch_resynchronisations"),
];

/// The earlier name of this gauge is now the family of a counter. A strict parser refuses a text that has both.
const CLASHING: (&str, &str) = ("rejection_storms_active", "rejection_storms");

/// A family, today's label and the earlier one, and the values that were renamed, as `today=earlier`.
const LABELS: [(&str, &str, &str, &str); 7] = [
    ("grants", "reason", "how", "immediate=at_once"),
    ("holds_ended", "reason", "how", "by_admin=by_operator other=otherwise"),
    ("deadlocks", "detected_by", "met", ""),
    ("proposals_failed", "reason", "why", ""),
    ("sequencer_checks", "result", "result", "invalid_signature=forged"),
    ("resource_rejections", "reason", "why", "high_water_mark=mark"),
    (
        "requests",
        "op",
        "op",
        "open_session=open close_session=close keep_alive=renew get_sequencer=sequencer get_keys=keys get_history=history \
         list_incidents=audit get_status=status set_checkpoint=set_baton",
    ),
];

const TAKEOVERS: &str = "# HELP palisade_session_takeovers Deprecated. Always 0.\n# TYPE palisade_session_takeovers counter\n\
    palisade_session_takeovers_total 0\n";

pub(super) async fn add_names(request: Request, next: Next) -> Response {
    let only_earlier =
        request.uri().query().is_some_and(|query| query.split('&').any(|field| field == "format=v1"));
    let response = next.run(request).await;
    if response.status() != StatusCode::OK {
        return response;
    }
    let (mut head, body) = response.into_parts();
    let Ok(bytes) = to_bytes(body, usize::MAX).await else {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };
    let text = String::from_utf8_lossy(&bytes);
    let text = text.trim_end().trim_end_matches("# EOF");
    let (mut result, mut family) = (if only_earlier { String::new() } else { text.to_owned() }, "");
    for line in text.lines() {
        // Each family starts with this line.
        if let Some(rest) = line.strip_prefix("# HELP palisade_") {
            family = rest.split(' ').next().unwrap_or_default();
        }
        let mut names = RENAMED.iter().chain(only_earlier.then_some(&CLASHING));
        let name = names.find(|(current, _)| *current == family).map(|(_, earlier)| *earlier);
        if let Some(name) = name.or(only_earlier.then_some(family)) {
            result += &with_earlier_label(line, family).replacen(
                &format!("palisade_{family}"),
                &format!("palisade_{name}"),
                1,
            );
            result.push('\n');
        }
    }
    head.headers.remove(header::CONTENT_LENGTH);
    Response::from_parts(head, Body::from(result + TAKEOVERS + "# EOF\n"))
}

fn with_earlier_label(line: &str, family: &str) -> String {
    let Some((_, label, earlier, values)) = LABELS.iter().find(|(name, ..)| *name == family) else {
        return line.to_owned();
    };
    let renamed = values.split(' ').filter_map(|pair| pair.split_once('='));
    let line = renamed
        .fold(line.to_owned(), |line, (from, to)| line.replace(&format!("\"{from}\""), &format!("\"{to}\"")));
    line.replace(&format!("{{{label}="), &format!("{{{earlier}="))
}
