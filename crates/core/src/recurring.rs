//! Decides whether the key of a job can come up again, like `02:30`, `Mon-14` or the number of a week. Jobs with such keys rely on
//! being forgotten. The table uses these rules when it applies an entry, so a change needs a new cluster version.

use std::collections::BTreeSet;

use crate::ids::WallTime;

const YEAR_US: u64 = 31_556_952 * 1_000_000;
/// Consecutive keys with this many different years are the minutes after 20:00, as in `200001` to `205901`.
const MINUTES_MIN: usize = 30;

/// Returns whether a key has no year or Unix time, or can be a time of day.
pub fn can_recur(key: &str) -> bool {
    let digits = digit_count(key);
    let is_year = |number: &str| has_year(number) && !is_time_of_day(number);
    let mut numbers = key.split(|letter: char| !letter.is_ascii_digit());
    !((numbers.any(is_year) && digits > 4) || digits >= 9) || is_long_time_of_day(key)
}

/// Returns whether a key that [can recur](can_recur) also reads as a date, like `shop7-202701`. From cluster version 7 on, a job keeps
/// such keys unless its other keys are times of day. `used_at` is roughly when the key was recorded.
pub fn may_be_date(key: &str, used_at: WallTime) -> bool {
    let has_fraction_or_zone = is_long_time_of_day(key) && digit_count(key) > 6;
    !has_fraction_or_zone && times_of_day(key).any(|number| is_date(number, used_at))
}

/// Returns whether the keys of a record show that their job writes the time of day as six digits.
pub(crate) fn has_times_of_day(keys: &[String], now: WallTime) -> bool {
    let recurring = || keys.iter().filter(|key| can_recur(key));
    let is_only_time = |key: &&String| times_of_day(key).next().is_some() && !may_be_date(key, now);
    let dates = recurring().flat_map(|key| times_of_day(key).find(|number| is_date(number, now)));
    let years: BTreeSet<&str> = dates.map(|date| &date[..4]).collect();
    // A single one is more likely an ID, such as `order-104512`.
    recurring().filter(is_only_time).count() >= 2 || years.len() >= MINUTES_MIN
}

/// Returns the keys that the same job would have at other hours if this key were a time, except those that read as dates too.
pub(crate) fn at_other_hours(key: &str, now: WallTime) -> Vec<String> {
    let Some(time) = times_of_day(key).find(|number| is_date(number, now)) else { return Vec::new() };
    let keys = (0..24).map(|hour| key.replacen(time, &format!("{hour:02}{}", &time[2..]), 1));
    keys.filter(|other| !may_be_date(other, now)).collect()
}

fn times_of_day(key: &str) -> impl Iterator<Item = &str> {
    key.split(|letter: char| !letter.is_ascii_digit()).filter(|number| is_time_of_day(number))
}

/// Returns whether six digits are a month (`202701`). A week (`202737`) or a month before its year (`012027`) would match far more
/// times of day, so these count only within a year of the present one.
fn is_date(digits: &str, now: WallTime) -> bool {
    let number: u64 = digits.parse().unwrap_or(0);
    let is_near = |year: u64| year.abs_diff(1970 + now.0 / YEAR_US) <= 1;
    let is_month = number / 10_000 == 20 && (1..=12).contains(&(number % 100));
    let is_week = is_near(number / 100) && (1..=53).contains(&(number % 100));
    let is_month_first = is_near(number % 10_000) && (1..=12).contains(&(number / 10_000));
    is_month || is_week || is_month_first
}

/// The rule of cluster version 5, which takes `193000` for a year.
pub(crate) fn lacks_year(key: &str) -> bool {
    let digits = digit_count(key);
    // `2030` alone can be a time of day. A number of 9 digits or more is a Unix time or an ID.
    !((has_year(key) && digits > 4) || digits >= 9)
}

fn digit_count(text: &str) -> usize {
    text.bytes().filter(u8::is_ascii_digit).count()
}

fn has_year(text: &str) -> bool {
    let is_year = |part: &[u8]| matches!(&part[..2], b"19" | b"20") && part.iter().all(u8::is_ascii_digit);
    text.as_bytes().windows(4).any(is_year)
}

/// Returns whether a text is `HHMMSS`.
fn is_time_of_day(text: &str) -> bool {
    let is_valid = |time: u32| time / 10_000 < 24 && time / 100 % 100 < 60 && time % 100 < 60;
    text.len() == 6 && digit_count(text) == 6 && text.parse().is_ok_and(is_valid)
}

/// Returns whether all digits of a key belong to a time with a fraction or a zone, such as `19:30:00.000` or `193000+0100`.
fn is_long_time_of_day(key: &str) -> bool {
    let text = key.trim_matches(|letter: char| !letter.is_ascii_digit());
    // Without colons, `150127-1930` is more likely a date and a time.
    let has_colons = text.as_bytes().get(2) == Some(&b':');
    let is_sign = |letter| letter == '+' || (letter == '-' && has_colons);
    let (time, zone) = text.split_once(is_sign).unwrap_or((text, ""));
    let (time, fraction) = time.split_once('.').unwrap_or((time, "000"));
    is_time_of_day(&time.replace(':', ""))
        && (fraction.bytes().all(|digit| digit == b'0')
            || (has_colons && digit_count(fraction) == fraction.len()))
        && zone.len() <= "01:00".len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_without_a_year_recur_in_both_versions() {
        for key in ["02:30", "2030", "20:30:00", "Mon-14", "52", "12-31", "orders_0007.csv", "ü"] {
            assert!(can_recur(key) && lacks_year(key), "{key}");
        }
    }

    #[test]
    fn a_time_of_day_recurs_only_from_version_6_on() {
        let long = ["193000+0100", "19:30:00-05:00", "19:30:00.123", "T120000.000Z"];
        for key in ["120000", "193000", "200000", "T193000Z", "eu-1/120000"].into_iter().chain(long) {
            assert!(can_recur(key) && !lacks_year(key), "{key}");
        }
    }

    #[test]
    fn dates_and_ids_never_recur() {
        let dates = ["2027-01", "2027-W05", "20270131", "1999-12-31", "31.01.2027", "orders_2027_0007.csv"];
        let times =
            ["2027-01-31T19:30:00Z", "20270131-193000", "150127-1930", "150127.1930", "19:30:00-2027-01-31"];
        for key in ["1798761600", "199912"].into_iter().chain(dates).chain(times) {
            assert!(!can_recur(key) && !lacks_year(key), "{key}");
        }
    }
}
