//! Parses the values of options as people type them (docs/reference/input.md). All commands use these functions.

use std::ffi::OsStr;
use std::ops::RangeInclusive;
use std::time::Duration;

use clap::builder::TypedValueParser;
use clap::parser::ValueSource;
use clap::{Arg, Command};
use jiff::SpanRelativeTo;
use jiff::fmt::friendly::SpanParser;
use palisade_core::rights::{Right, RightError};

const DURATION_FORM: &str =
    "a duration needs a unit (w, d, h, m, s or ms) after each number, as in 0.5s, 1.5h or 1m30s";
/// About 20,000 years, in seconds. A much longer duration would overflow when it is added to a time.
const DURATION_MAX: f64 = 6e11;

/// Parses a duration such as 500ms, 1.5 m, 1m 30s or 2 days. Only 0 needs no unit.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let text = text.trim().to_lowercase();
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    if text.starts_with('-') {
        return Err("it must not be negative".to_owned());
    }
    if text.contains(',') {
        return Err("write a decimal point instead of the comma, as in 1.5s".to_owned());
    }
    // jiff alone would demand descending units, and allow a fraction only in the last one, and never in days.
    let parts = text.as_bytes().chunk_by(|a, b| is_in_number(a) || !is_in_number(b));
    match parts.map(seconds_of).sum::<Option<f64>>().filter(|_| !text.is_empty()) {
        Some(seconds) if seconds <= DURATION_MAX => Ok(Duration::from_secs_f64(seconds)),
        Some(_) => Err("the duration is too long".to_owned()),
        None => Err(DURATION_FORM.to_owned()),
    }
}

fn is_in_number(byte: &u8) -> bool {
    byte.is_ascii_digit() || *byte == b'.'
}

/// Converts one number and its unit to seconds.
fn seconds_of(part: &[u8]) -> Option<f64> {
    let (number, unit) =
        str::from_utf8(part).ok()?.split_at(part.iter().position(|byte| !is_in_number(byte))?);
    let unit = SpanParser::new().parse_span(format!("1{}", unit.trim())).ok()?;
    let unit = unit.to_duration(SpanRelativeTo::days_are_24_hours()).and_then(Duration::try_from).ok()?;
    Some(number.parse::<f64>().ok()? * unit.as_secs_f64())
}

/// Parses a whole number such as 10000, 10,000 or 10_000.
pub(crate) fn count<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    if text.trim().strip_prefix('-').is_some_and(|digits| digits.parse::<f64>().is_ok()) {
        return Err("it must not be negative".to_owned());
    }
    let groups: Vec<&str> = text.trim().split([',', '_']).collect();
    let is_grouped = groups.len() == 1
        || ((1..=3).contains(&groups[0].len()) && groups[1..].iter().all(|group| group.len() == 3));
    let number = groups.concat().parse::<u64>().ok().filter(|_| is_grouped);
    fitting(number.ok_or_else(|| format!("{text:?} is not a whole number"))?)
}

/// A number for an option whose default means something else than the same number from the user.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Count {
    pub(crate) number: u64,
    pub(crate) is_default: bool,
}

#[derive(Clone)]
pub(crate) struct CountParser;

impl TypedValueParser for CountParser {
    type Value = Count;

    fn parse_ref(&self, command: &Command, arg: Option<&Arg>, value: &OsStr) -> Result<Count, clap::Error> {
        self.parse_ref_(command, arg, value, ValueSource::CommandLine)
    }

    fn parse_ref_(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
        source: ValueSource,
    ) -> Result<Count, clap::Error> {
        let number = count::<u64>.parse_ref(command, arg, value)?;
        Ok(Count { number, is_default: source == ValueSource::DefaultValue })
    }
}

/// Returns a parser like [`count`] that accepts only the numbers of a range.
pub(crate) fn count_in<T: TryFrom<u64>>(
    range: RangeInclusive<u64>,
) -> impl Fn(&str) -> Result<T, String> + Clone {
    move |text| {
        let outside = || format!("it must be between {} and {}", range.start(), range.end());
        let number: u64 =
            count(text).map_err(|why| if text.trim().parse::<i128>().is_ok() { outside() } else { why })?;
        if range.contains(&number) { fitting(number) } else { Err(outside()) }
    }
}

/// Parses a number of bytes such as 4096, 32MiB or 1.5 GB.
pub(crate) fn bytes<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let factor: u64 = match unit.trim().to_lowercase().as_str() {
        "" | "b" | "byte" | "bytes" => return count(number),
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "kib" | "ki" => 1 << 10,
        "mib" | "mi" => 1 << 20,
        "gib" | "gi" => 1 << 30,
        _ => return Err(format!("unknown unit {:?}; use KiB, MiB or GiB, or kB, MB or GB", unit.trim())),
    };
    let parsed = number.trim().parse::<f64>().ok().filter(|number| *number >= 0.0);
    // Beyond 2^64, the conversion gives the highest number.
    fitting((parsed.ok_or_else(|| format!("{number:?} is not a number"))? * factor as f64).round() as u64)
}

fn fitting<T: TryFrom<u64>>(number: u64) -> Result<T, String> {
    T::try_from(number).map_err(|_| format!("{number} is too large"))
}

/// Parses the environment variable of a flag.
pub(crate) fn boolean(text: &str) -> Result<bool, String> {
    match text.trim().to_lowercase().as_str() {
        "true" | "1" | "yes" | "y" | "on" => Ok(true),
        "false" | "0" | "no" | "n" | "off" => Ok(false),
        _ => Err("use true or false".to_owned()),
    }
}

/// Returns the addresses in a list. It can have the form of `--members`, whose names are dropped.
pub(crate) fn without_names(lists: &[String]) -> Vec<String> {
    let items = lists.iter().flat_map(|list| palisade_host::input::list_items(list));
    items.map(|item| item.split_once('=').map_or(item, |(_, address)| address).to_owned()).collect()
}

/// Lets `--option -1` reach the option's parser. Otherwise clap reports an unknown option `-1`.
pub(crate) fn allow_negative_numbers(command: Command) -> Command {
    let allow = |arg: Arg| {
        let is_option = arg.get_long().is_some() && arg.get_action().takes_values();
        if is_option { arg.allow_negative_numbers(true) } else { arg }
    };
    command.mut_args(allow).mut_subcommands(allow_negative_numbers)
}

/// Parses a right. Blanks around the verb and the pattern don't count.
pub(crate) fn right(text: &str) -> Result<Right, RightError> {
    let (verb, pattern) = text.trim().split_once(char::is_whitespace).unwrap_or((text.trim(), ""));
    format!("{} {}", verb.to_lowercase(), pattern.trim()).parse()
}

#[cfg(test)]
mod all_arguments;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::span;

    #[test]
    fn duration_can_have_several_units() {
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("1.5m"), Ok(Duration::from_secs(90)));
        assert_eq!(duration("1m30s"), Ok(Duration::from_secs(90)));
        assert_eq!(duration("1h2m3s"), Ok(Duration::from_secs(3_723)));
        assert_eq!(duration("1w 2 days"), Ok(Duration::from_hours(9 * 24)));
        assert_eq!(duration("0s"), Ok(Duration::ZERO));
        assert_eq!(duration("0"), Ok(Duration::ZERO));
    }

    #[test]
    fn duration_can_have_any_fraction_and_order() {
        assert_eq!(duration("1.5d"), Ok(Duration::from_hours(36)));
        assert_eq!(duration("30s1m"), Ok(Duration::from_secs(90)));
        assert_eq!(duration(".5s"), Ok(Duration::from_millis(500)));
        assert!(duration("99999999999999w").is_err_and(|why| why.contains("too long")));
    }

    #[test]
    fn duration_without_number_or_unit_is_an_error() {
        for bad in ["", "10", "s", "1.2.3s", "10y", "-1s", "1m30", "1m s", "1mo", "5m ago"] {
            assert!(duration(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_duration_can_have_blanks_capitals_and_long_units() {
        for text in
            ["1m 30s", " 1.5 min\r\n", "90S", "90sec", "1 minute 30 seconds", &span(Duration::from_secs(90))]
        {
            assert_eq!(duration(text), Ok(Duration::from_secs(90)), "{text:?}");
        }
        assert!(
            duration("1,5s").is_err_and(|why| why.contains("decimal point")) && duration("1 30s").is_err()
        );
    }

    #[test]
    fn numbers_can_have_groups_and_units() {
        assert_eq!(["10,000", "10_000", " +10000 "].map(count::<u32>), [Ok(10_000), Ok(10_000), Ok(10_000)]);
        assert!(
            ["1,5", "1,0000", ",100", "-1", "1.5", "", "5000000000"]
                .iter()
                .all(|text| count::<u32>(text).is_err())
        );
        assert_eq!(
            ["32MiB", "32 mib", "33,554,432", "0.03125Gi"].map(bytes::<u64>),
            [const { Ok(32 << 20) }; 4]
        );
        assert_eq!(bytes::<u64>("1.5 kB"), Ok(1_500));
        assert!(["32M", "MiB", "-1KiB", "1,5MiB"].iter().all(|text| bytes::<u64>(text).is_err()));
    }

    #[test]
    fn blanks_around_a_pattern_are_no_part_of_it() {
        assert_eq!(right(" Acquire \t orders/* "), "acquire orders/*".parse());
        assert_eq!((right("admin "), right("observe a b")), (Ok(Right::ADMIN), "observe a b".parse()));
    }
}
