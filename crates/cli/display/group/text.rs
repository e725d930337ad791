//! Describes a group of shards in lines, whose number doesn't grow with the number of shards.

use std::collections::BTreeMap;
use std::time::Duration;

use palisade_proto::v1;

use super::{Group, Member};
use crate::display::names::shown;
use crate::display::view;
use crate::display::view::counted;
use crate::output::span;

/// `who` has a line for each shard up to this count.
const SLOT_LINES_MAX: u32 = 16;
/// Limits of `why`: the ranges in a list of shards, the lines of a list, and the owners in one line.
const RANGES_MAX: usize = 8;
const LINES_MAX: usize = 20;
const OWNERS_MAX: usize = 3;

impl Group {
    /// Returns the output of `palisade who`, which names the owner of each shard.
    pub(crate) fn who(&self) -> String {
        let mut lines = Vec::new();
        if self.count <= SLOT_LINES_MAX && view::is_held(&self.shards) {
            lines.push(view::lines(&self.shards));
        } else {
            lines.push(self.summary());
            lines.extend(self.shards.rejections.iter().map(view::rejection_line));
        }
        lines.extend(self.members.iter().map(|member| member_line(member, usize::MAX)));
        for (label, shards) in [("no owner", &self.without_owner), ("failing", &self.failing)] {
            if !shards.is_empty() {
                lines.push(format!("{label}: {}", list(shards, usize::MAX)));
            }
        }
        lines.join("\n")
    }

    pub(crate) fn summary(&self) -> String {
        let (shards, members) =
            (counted(self.count as usize, "shard"), counted(self.members.len(), "member"));
        let owned = match self.without_owner.len() {
            0 => "Each shard has an owner".to_owned(),
            unowned => format!("{} of them have an owner", (self.count as usize).saturating_sub(unowned)),
        };
        match self.members.len() {
            0 => format!(
                "{} is a group of {shards} without members, so no shard has an owner.",
                shown(&self.name)
            ),
            _ => format!("{} is a group of {shards} with {members}. {owned}.", shown(&self.name)),
        }
    }

    /// Returns the state for `palisade why`, with one fact in each sentence.
    pub(crate) fn sentences(&self) -> Vec<String> {
        let mut sentences = vec![self.summary()];
        let delays: BTreeMap<u32, &v1::ActiveDelay> = self
            .shards
            .slots
            .iter()
            .filter_map(|slot| Some((slot.slot, slot.lock_delay.as_ref()?)))
            .collect();
        let (delayed, free): (Vec<u32>, Vec<u32>) =
            self.without_owner.iter().partition(|slot| delays.contains_key(slot));
        if let Some(remaining) = delays.values().map(|delay| delay.remaining_ms).max() {
            let time = if remaining == 0 {
                String::new()
            } else {
                format!(" for another {}", view::millis(remaining))
            };
            let shards = shard_list(&delayed);
            sentences.push(format!(
                "No owner: {shards}, in lock-delay{time}, because the last owner may still write."
            ));
        }
        if !free.is_empty() && !self.members.is_empty() {
            sentences
                .push(format!("No owner: {}, free, but no member asks for more shards.", shard_list(&free)));
        }
        if !self.failing.is_empty() {
            let shards = shard_list(&self.failing);
            sentences.push(format!(
                "Failing: the work of {shards} keeps ending. Read the logs of its last owners."
            ));
        }
        sentences
    }

    /// Returns the members and the last owners. Shards with the same owners share a line, and those with problems come first.
    pub(crate) fn details(&self) -> Vec<String> {
        let mut by_owners: BTreeMap<Vec<(u64, i32)>, Vec<u32>> = BTreeMap::new();
        for (slot, holds) in &self.holds {
            let owners = last_holds(holds).iter().map(|hold| (hold.session, hold.ended));
            by_owners.entry(owners.collect()).or_default().push(*slot);
        }
        let is_fine = |slot| self.without_owner.binary_search(slot).is_err() && !self.failing.contains(slot);
        let mut rows: Vec<&Vec<u32>> = by_owners.values().collect();
        rows.sort_by_cached_key(|slots| (slots.iter().all(is_fine), slots[0]));
        let owners = rows.iter().map(|slots| {
            let steps: Vec<String> = last_holds(&self.holds[&slots[0]]).iter().map(step).collect();
            format!("{}: {}", shard_list(slots), steps.join(", then "))
        });
        let members = self.members.iter().map(|member| member_line(member, RANGES_MAX));
        [section("Members:", members.collect()), section("Last owners:", owners.collect())].concat()
    }
}

fn last_holds(holds: &[v1::EndedHold]) -> &[v1::EndedHold] {
    &holds[holds.len().saturating_sub(OWNERS_MAX)..]
}

fn step(hold: &v1::EndedHold) -> String {
    let owner = shown(view::client(&hold.client));
    let Some(how) = view::ended(hold.ended) else {
        return format!("{owner} since {} ago", view::ago(hold.granted_at_us));
    };
    let held = span(Duration::from_micros(hold.ended_at_us.saturating_sub(hold.granted_at_us)));
    format!("{owner} for {held} ({how} {} ago)", view::ago(hold.ended_at_us))
}

fn section(title: &str, lines: Vec<String>) -> Vec<String> {
    let more = (lines.len() > LINES_MAX).then(|| format!("… and {} more", lines.len() - LINES_MAX));
    let title = (!lines.is_empty()).then(|| title.to_owned());
    title
        .into_iter()
        .chain(lines.into_iter().take(LINES_MAX).chain(more).map(|line| format!("  {line}")))
        .collect()
}

fn member_line(member: &Member, ranges_max: usize) -> String {
    let state = match member.waiting {
        _ if member.leaving => ", leaving".to_owned(),
        0 => String::new(),
        waiting => format!(", waits for {waiting}"),
    };
    format!("member {}: {}{state}", shown(view::client(&member.client)), list(&member.shards, ranges_max))
}

/// Returns a short text such as `4 shards (0-2, 7)` for sorted numbers.
pub(crate) fn shard_list(slots: &[u32]) -> String {
    list(slots, RANGES_MAX)
}

fn list(slots: &[u32], ranges_max: usize) -> String {
    let range = |run: &[u32]| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run.iter().map(u32::to_string).collect(),
    };
    let mut ranges: Vec<String> = slots.chunk_by(|a, b| a + 1 == *b).map(range).collect();
    if ranges.len() > ranges_max {
        ranges.truncate(ranges_max);
        ranges.push("…".to_owned());
    }
    match slots.len() {
        0 => "no shards".to_owned(),
        count => format!("{} ({})", counted(count, "shard"), ranges.join(", ")),
    }
}
