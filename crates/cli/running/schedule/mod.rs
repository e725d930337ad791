//! `--schedule`: finds the scheduled time (*tick*) that a start belongs to, and the next one (docs/use/cron.md).
//!
//! The ticks are those of Debian's cron, also when the clocks change. Its manual, cron(8), has the rules.

mod disagreement;
mod invocation;
#[cfg(test)]
mod tests;
mod zone;

use std::time::Duration;

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule};
use jiff::{SignedDuration, Timestamp};
use palisade_core::ids::{Millis, WallTime};
use palisade_core::job_details::{SCHEDULE_BYTES_MAX, Schedule};

use self::zone::Zone;

pub(crate) use self::invocation::{Evidence, Invocation, now};

/// A start may come this much before its tick, because the scheduler can have another clock than the job.
const EARLY_MAX: SignedDuration = SignedDuration::from_secs(45);
const EXAMPLE: &str = "'30 4 * * 1-5'";

/// A cron expression with its time zone.
#[derive(Clone, Debug)]
pub(crate) struct CronSchedule {
    expression: String,
    cron: Cron,
    zone: Zone,
}

/// The ticks of one start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ticks {
    own: Timestamp,
    next: Timestamp,
}

impl CronSchedule {
    /// Checks the value of `--schedule`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut fields: Vec<&str> = text.split_whitespace().collect();
        let named =
            fields.first().and_then(|first| first.strip_prefix("CRON_TZ=").or(first.strip_prefix("TZ=")));
        let zone = named.map_or_else(Zone::of_machine, Zone::named)?;
        fields.drain(..usize::from(named.is_some()));
        let expression = fields.join(" ");
        if expression.len().max(zone.name.len()) > SCHEDULE_BYTES_MAX {
            return Err(format!(
                "the expression and its zone must each have at most {SCHEDULE_BYTES_MAX} bytes"
            ));
        }
        Ok(Self { cron: parse_fields(&fields)?, expression, zone })
    }

    /// Returns the ticks for a start at this time. A late start keeps its tick until shortly before the next one.
    pub(crate) fn ticks_at(&self, now: Timestamp) -> Result<Ticks, String> {
        let never = |_| format!("the schedule {:?} has no date that exists", self.expression);
        let zoned = |time: Timestamp| time.to_zoned_datetime(self.zone.rules.clone());
        let after = |time| self.cron.find_next_occurrence(&zoned(time), false).map(|next| next.timestamp());
        let next = after(now).map_err(never)?;
        let last = self.cron.find_previous_occurrence(&zoned(next), false).map_err(never)?.timestamp();
        if next.duration_since(now) > EARLY_MAX.min(next.duration_since(last) / 2) {
            return Ok(Ticks { own: last, next });
        }
        Ok(Ticks { own: next, next: after(next).map_err(never)? })
    }

    /// Returns what the cluster stores.
    pub(crate) fn for_cluster(&self, ticks: Ticks, grace: Duration) -> Schedule {
        let wall = |time: Timestamp| WallTime(time.as_microsecond().try_into().unwrap_or(0));
        Schedule {
            expression: self.expression.clone(),
            zone: self.zone.name.clone(),
            tick: wall(ticks.own),
            due: wall(ticks.next),
            grace: Millis(grace.as_millis().try_into().unwrap_or(u64::MAX)),
        }
    }
}

impl Ticks {
    /// Returns the key of the start. It is in UTC, so that it is the same on all machines, and never occurs twice.
    pub(crate) fn key(self) -> String {
        key_of(self.own)
    }
}

fn key_of(tick: Timestamp) -> String {
    tick.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

/// Returns `None` for a key that doesn't come from `--schedule`.
fn tick_of(key: &str) -> Option<Timestamp> {
    key.parse().ok().filter(|tick| key_of(*tick) == key && tick.as_second() % 60 == 0)
}

/// Returns the five fields for a shorthand in systemd.time(7). Cron's shorthands can differ: `@weekly` is Sunday.
fn systemd_shorthand(name: &str) -> Option<&'static str> {
    Some(match name.trim_start_matches("OnCalendar=").to_ascii_lowercase().as_str() {
        "minutely" => "'* * * * *'",
        "hourly" => "'0 * * * *'",
        "daily" => "'0 0 * * *'",
        "weekly" => "'0 0 * * 1', which is Monday; @weekly would be Sunday",
        "monthly" => "'0 0 1 * *'",
        "quarterly" => "'0 0 1 1,4,7,10 *'",
        "semiannually" => "'0 0 1 1,7 *'",
        "yearly" | "annually" => "'0 0 1 1 *'",
        _ => return None,
    })
}

fn parse_fields(fields: &[&str]) -> Result<Cron, String> {
    if let Some(equivalent) = fields.first().copied().and_then(systemd_shorthand) {
        return Err(format!("a schedule has five fields; for systemd's {}, write {equivalent}", fields[0]));
    }
    let is_wildcard = |field: &str| field.starts_with('*');
    let (has_wildcard_time, needs_both_days) = match fields {
        [minute, hour, day, _, weekday] => {
            (is_wildcard(minute) || is_wildcard(hour), is_wildcard(day) || is_wildcard(weekday))
        }
        ["@hourly"] => (true, true),
        ["@daily" | "@midnight" | "@weekly" | "@monthly" | "@yearly" | "@annually"] => (false, true),
        [name, ..] if name.starts_with('@') => {
            return Err("use @hourly, @daily, @weekly, @monthly, @yearly, or five fields".to_owned());
        }
        _ => {
            let count = fields.len();
            return Err(format!(
                "a schedule has five fields, such as {EXAMPLE} with its quotes, but this one has {count}"
            ));
        }
    };
    // With `SingleValue`, an expression with a wildcard runs in each real hour.
    let rule = if has_wildcard_time { FixedTimeRule::SingleValue } else { FixedTimeRule::All };
    let parser =
        CronParser::builder().fixed_time_rule(rule).dom_and_dow(needs_both_days).sloppy_ranges(true).build();
    parser.parse(&fields.join(" ")).map_err(|error| {
        let error = error
            .to_string()
            .replace("Range out of bounds", "a range must rise within its field, as in 22-23,0-2");
        format!(
            "{}; the fields are minute, hour, day, month and weekday, as in {EXAMPLE}",
            error.trim_end_matches('.')
        )
    })
}
