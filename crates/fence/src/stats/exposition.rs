//! Writes the fence statistics in the Prometheus text format.
//!
//! Except for the name of the resource, each label has a fixed list of values. This limits the number of time series
//! in Prometheus.

use std::collections::BTreeMap;
use std::fmt::Write;

use palisade_core::ids::ResourceName;
use palisade_core::rejections::Reason;

use super::{Counts, Gaps};

pub(super) fn text(
    resource: Option<&ResourceName>,
    counts: &Counts,
    reasons: &BTreeMap<Reason, u64>,
    gaps: &Gaps,
) -> String {
    let resource = escaped(resource.map_or("", ResourceName::as_str));
    let mut text = "# HELP palisade_fence_decisions_total Claims and writes, by the fence's decision.\n\
                    # TYPE palisade_fence_decisions_total counter\n"
        .to_owned();
    let main = [("claimed", counts.claimed), ("written", counts.written), ("stale", counts.stale)];
    let others =
        Reason::ALL.into_iter().map(|reason| (reason.word(), reasons.get(&reason).copied().unwrap_or(0)));
    for (decision, count) in main.into_iter().chain(others) {
        // Writing to a string can't fail.
        let _ = writeln!(
            text,
            "palisade_fence_decisions_total{{resource=\"{resource}\",decision=\"{decision}\"}} {count}"
        );
    }
    text.push_str(
        "# HELP palisade_fence_gap_entries Distance from a stale token to the lowest acceptable one, in log entries.\n\
         # TYPE palisade_fence_gap_entries histogram\n",
    );
    let limits = Gaps::LIMITS.iter().map(u64::to_string).chain(["+Inf".to_owned()]);
    let mut cumulative = 0;
    for (limit, count) in limits.zip(gaps.buckets) {
        cumulative += count;
        let _ = writeln!(
            text,
            "palisade_fence_gap_entries_bucket{{resource=\"{resource}\",le=\"{limit}\"}} {cumulative}"
        );
    }
    let _ = writeln!(text, "palisade_fence_gap_entries_sum{{resource=\"{resource}\"}} {}", gaps.sum);
    let _ = writeln!(text, "palisade_fence_gap_entries_count{{resource=\"{resource}\"}} {cumulative}");
    text
}

fn escaped(label: &str) -> String {
    label.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}
