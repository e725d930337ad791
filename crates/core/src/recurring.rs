//! Decides whether the key of a job can come up again, like `02:30`, `Mon-14` or the number of a week. Jobs with such keys rely on
//! being forgotten. The table uses these rules when it applies an entry, so a change needs a new cluster version.

/// Returns whether a key has no year or Unix time, or can be a time of day.
pub fn can_recur(key: &str) -> bool {
    let digits = digit_count(key);
    let is_year = |number: &str| has_year(number) && !is_time_of_day(number);
    let mut numbers = key.split(|letter: char| !letter.is_ascii_digit());
    !((numbers.any(is_year) && digits > 4) || digits >= 9) || is_long_time_of_day(key)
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
