//! Serves `/metrics`, in the OpenMetrics format or in Prometheus's classic text format.

use axum::extract::State;
use axum::http::{Extensions, HeaderMap, header};
use axum::response::{IntoResponse, Response};

use super::Api;
use crate::monitoring::metrics::{CONTENT_TYPE, process};
use crate::node_state::Authenticated;

const CLASSIC_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

pub(super) async fn show_metrics(
    State(api): State<Api>,
    extensions: Extensions,
    headers: HeaderMap,
) -> Response {
    // Callers at the port for metrics have no credential.
    let rights = extensions.get::<Authenticated>().map(|known| api.state.rights_of(&known.caller));
    api.count_problems().await;
    let (state, table) = (api.state.clone(), api.state.replica.view());
    let slow_part = tokio::task::spawn_blocking(move || {
        state.metrics.count_all_jobs(&table);
        drop(table);
        process::text()
    });
    let process = slow_part.await.unwrap_or_default();
    let (streams, watches) = (api.router.stream_count(), api.watches.stream_count());
    let text = api.state.metrics.render(
        &api.state.replica,
        rights.as_ref(),
        api.state.wall_time(),
        streams,
        watches,
    );
    let page = process + &text;
    let (content_type, page) =
        if prefers_classic(&headers) { (CLASSIC_TYPE, classic(&page)) } else { (CONTENT_TYPE, page) };
    ([(header::CONTENT_TYPE, content_type), (header::VARY, "accept")], page).into_response()
}

/// Returns whether `Accept` ranks `text/plain` above OpenMetrics. `*/*` alone gets OpenMetrics.
fn prefers_classic(headers: &HeaderMap) -> bool {
    let values = headers.get_all(header::ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let ranges: Vec<_> = values.flat_map(|value| value.split(',')).map(media_range).collect();
    let quality = |wanted: &[&str]| {
        let matching = ranges.iter().filter(|(name, _)| wanted.contains(&name.as_str()));
        matching.map(|(_, quality)| *quality).fold(0.0, f32::max)
    };
    quality(&["text/plain", "text/*"]) > quality(&["application/openmetrics-text"])
}

/// Returns the type and the quality of an item such as `text/plain;version=0.0.4;q=0.5`.
fn media_range(item: &str) -> (String, f32) {
    let item = item.to_ascii_lowercase();
    let mut parts = item.split(';').map(str::trim);
    let name = parts.next().unwrap_or_default().to_owned();
    (name, parts.find_map(|part| part.strip_prefix("q=")?.parse().ok()).unwrap_or(1.0))
}

/// The series are the same in both formats. But the classic one has no type `info`, describes a counter by its full name, and
/// reserves the label `quantile` for summaries.
fn classic(open_metrics: &str) -> String {
    let (mut text, mut help) = (String::with_capacity(open_metrics.len()), "");
    for line in open_metrics.lines() {
        let comment = |word| line.strip_prefix(word)?.split_once(' ');
        if let Some((_, found)) = comment("# HELP ") {
            help = found;
        } else if let Some((family, kind)) = comment("# TYPE ") {
            let (suffix, kind) = match kind {
                "counter" => ("_total", kind),
                "info" => ("_info", "gauge"),
                _ if open_metrics.contains(&format!("\n{family}{{quantile=")) => ("", "summary"),
                _ => ("", kind),
            };
            text += &format!("# HELP {family}{suffix} {help}\n# TYPE {family}{suffix} {kind}\n");
        } else if !line.starts_with('#') {
            text.extend([line, "\n"]);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn the_higher_quality_decides_the_format() {
        for (accept, is_classic) in [
            ("*/*", false),
            ("Text/Plain", true),
            ("text/plain;q=0", false),
            ("text/plain;version=0.0.4;q=1,*/*;q=0.1", true),
            ("application/vnd.google.protobuf;encoding=delimited;q=0.7,text/plain;version=0.0.4;q=0.3", true),
            ("application/openmetrics-text;version=1.0.0,text/plain;version=0.0.4;q=0.5,*/*;q=0.1", false),
            ("application/openmetrics-text; q=0.2, text/plain; q=0.9", true),
        ] {
            let headers = HeaderMap::from_iter([(header::ACCEPT, HeaderValue::from_static(accept))]);
            assert_eq!(prefers_classic(&headers), is_classic, "{accept}");
        }
    }
}
