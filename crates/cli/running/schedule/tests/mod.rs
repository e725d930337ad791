mod invocations;

use std::collections::BTreeSet;

use jiff::civil::DateTime;

use super::*;

/// Santiago changes its clocks at midnight, and Lord Howe by 30 min.
const ZONES: [&str; 5] =
    ["Europe/Berlin", "America/New_York", "America/Santiago", "Australia/Lord_Howe", "Asia/Kathmandu"];

type Matches = fn(DateTime) -> bool;

/// Each expression, and what it means, without the parser.
const EXPRESSIONS: [(&str, Matches); 9] = [
    ("30 2 * * *", |at| (at.hour(), at.minute()) == (2, 30)),
    ("@daily", |at| (at.hour(), at.minute()) == (0, 0)),
    ("15,45 0-2,23 * * sat,7", |at| {
        at.minute() % 30 == 15 && matches!(at.hour(), 0..=2 | 23) && weekday(at) >= 6
    }),
    ("30 4 * * 1-5", |at| (at.hour(), at.minute()) == (4, 30) && weekday(at) <= 5),
    ("10 0-3/2 1,15 * 0", |at| {
        at.minute() == 10 && matches!(at.hour(), 0 | 2) && (matches!(at.day(), 1 | 15) || weekday(at) == 7)
    }),
    ("0 2 */2 * 0", |at| (at.hour(), at.minute()) == (2, 0) && at.day() % 2 == 1 && weekday(at) == 7),
    ("@hourly", |at| at.minute() == 0),
    ("*/20 0-2,23 * * 6,0", |at| {
        at.minute() % 20 == 0 && matches!(at.hour(), 0..=2 | 23) && weekday(at) >= 6
    }),
    ("45 */2 * * 0", |at| at.minute() == 45 && at.hour() % 2 == 0 && weekday(at) == 7),
];

fn weekday(at: DateTime) -> i8 {
    at.weekday().to_monday_one_offset()
}

fn time(text: &str) -> Timestamp {
    text.parse().unwrap()
}

fn key_at(schedule: &str, now: &str) -> String {
    CronSchedule::parse(schedule).unwrap().ticks_at(time(now)).unwrap().key()
}

/// One turn of cron's loop.
struct Wakeup {
    at: Timestamp,
    local: DateTime,
    /// The local times that cron sees for the first time: none in a repeated hour, and several after a skipped one.
    new_times: Vec<DateTime>,
}

/// Follows cron(8) through 2027. All expressions have their ticks at a multiple of 5 min.
fn wakeups(zone: &str) -> Vec<Wakeup> {
    let (rules, step) = (Zone::named(zone).unwrap().rules, SignedDuration::from_mins(5));
    let start = time("2027-01-01T00:00:00Z");
    let mut latest = rules.to_datetime(start);
    let wake = |count| {
        let at = start + step * count;
        let local = rules.to_datetime(at);
        let mut new_times = Vec::new();
        while latest < local {
            latest += step;
            new_times.push(latest);
        }
        Wakeup { at, local, new_times }
    };
    (1..=365 * 24 * 12).map(wake).collect()
}

/// A job with a wildcard in its minute or hour follows the clock. Any other job runs once for each local time.
fn ticks_of_cron(wakeups: &[Wakeup], expression: &str, matches: Matches) -> Vec<Timestamp> {
    let has_wildcard =
        expression == "@hourly" || expression.split(' ').take(2).any(|field| field.starts_with('*'));
    let starts = |wakeup: &&Wakeup| match has_wildcard {
        true => matches(wakeup.local),
        false => wakeup.new_times.iter().copied().any(matches),
    };
    wakeups.iter().filter(starts).map(|wakeup| wakeup.at).collect()
}

#[test]
fn each_tick_of_a_year_runs_once() {
    let mut seed: u64 = 70;
    let mut random_ms = |limit: i64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        SignedDuration::from_millis((seed >> 24) as i64 % limit)
    };
    for zone in ZONES {
        let wakeups = wakeups(zone);
        for (expression, matches) in EXPRESSIONS {
            let schedule = CronSchedule::parse(&format!("CRON_TZ={zone} {expression}")).unwrap();
            let ticks = ticks_of_cron(&wakeups, expression, matches);
            assert!(ticks.len() > 20, "{expression}");
            let mut done = BTreeSet::new();
            for (own, next) in ticks.iter().copied().zip(ticks[1..].iter().copied()) {
                // One clock is 30 s behind. Another is 30 s ahead, and starts at any time until 90 s before the next tick.
                let skew = SignedDuration::from_secs(30);
                let delay = random_ms(next.duration_since(own).as_secs() * 1_000 - 90_000);
                let starts = [own - skew, own + skew + delay].map(|now| schedule.ticks_at(now).unwrap());
                assert_eq!(starts, [Ticks { own, next }; 2], "{expression} in {zone}, {delay:#} late");
                assert_eq!(starts.map(|ticks| done.insert(ticks.key())), [true, false]);
            }
        }
    }
}

#[test]
fn a_start_takes_the_next_tick_only_shortly_before_it() {
    let daily = "CRON_TZ=Europe/Berlin 30 4 * * *";
    assert_eq!(key_at(daily, "2027-01-05T03:29:14Z"), "2027-01-04T03:30:00Z");
    assert_eq!(key_at(daily, "2027-01-05T03:29:15Z"), "2027-01-05T03:30:00Z");
    assert_eq!(key_at(daily, "2027-01-05T03:30:00Z"), "2027-01-05T03:30:00Z");
    assert_eq!(key_at("TZ=UTC * * * * *", "2027-01-05T03:29:29.9Z"), "2027-01-05T03:29:00Z");
    assert_eq!(key_at("TZ=UTC * * * * *", "2027-01-05T03:29:30Z"), "2027-01-05T03:30:00Z");
    assert_eq!(key_at("TZ=UTC 0 0 29 2 *", "2027-01-05T00:00:00Z"), "2024-02-29T00:00:00Z");
}

#[test]
fn bad_schedules_say_what_is_wrong() {
    for (text, expected) in [
        ("30", "with its quotes"),
        ("", "has 0"),
        ("0 30 4 * * *", "has 6"),
        ("*-*-* 04:30:00", "five fields"),
        ("weekly", "'0 0 * * 1', which is Monday"),
        ("CRON_TZ=UTC Quarterly", "'0 0 1 1,4,7,10 *'"),
        ("@reboot", "@daily"),
        ("@every 5m", "@daily"),
        ("61 4 * * *", "minute, hour"),
        ("0 22-2 * * *", "22-23,0-2"),
        ("*/0 4 * * *", "minute, hour"),
        ("ü 4 * * *", "minute, hour"),
        ("CRON_TZ=Europe/Berlim @daily", "unknown"),
        ("CRON_TZ=Etc/Unknown @daily", "unknown"),
        ("CRON_TZ= @daily", "unknown"),
    ] {
        let error = CronSchedule::parse(text).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
    let never = CronSchedule::parse("TZ=UTC 0 0 30 2 *")
        .and_then(|schedule| schedule.ticks_at(Timestamp::UNIX_EPOCH));
    assert!(never.is_err());
}
