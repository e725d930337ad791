//! Finds the time zone of a schedule. An unknown zone is an error, because UTC would give a start the key of another tick.

use std::fmt;
use std::path::Path;

use jiff::tz::{TimeZone, TimeZoneDatabase};

const MACHINE: &str = "this machine's settings";

#[derive(Clone, Debug)]
pub(super) struct Zone {
    /// For people. Invariant: it has no control characters.
    pub(super) name: String,
    pub(super) rules: TimeZone,
    /// Where the zone comes from, for messages.
    pub(super) source: &'static str,
}

impl Zone {
    /// Prefers the machine's zone files, which its cron reads too, to the program's own copy.
    pub(super) fn named(name: &str) -> Result<Self, String> {
        let found = TimeZone::get(name).or_else(|_| TimeZoneDatabase::bundled().get(name));
        match found.ok().filter(|rules| !rules.is_unknown()) {
            Some(rules) => Ok(Self::new(rules, name)),
            None => {
                Err(format!("the time zone {name:?} is unknown; use a name such as Europe/Berlin or UTC"))
            }
        }
    }

    /// Returns the zone of `TZ`, or else of /etc/localtime.
    pub(super) fn of_machine() -> Result<Self, String> {
        let source = if std::env::var_os("TZ").is_some() { "the TZ variable" } else { MACHINE };
        Ok(Self { source, ..Self::of_process()? })
    }

    /// Returns the zones that the scheduler may be using. In a crontab or a pod, `TZ` applies only to the job.
    pub(super) fn of_schedulers() -> Vec<Self> {
        let cron = std::env::var("CRON_TZ").ok().and_then(|name| Self::named(&name).ok());
        let cron = cron.map(|zone| Self { source: "the CRON_TZ variable", ..zone });
        let machine = Self::of_localtime().map(|zone| Self { source: MACHINE, ..zone });
        [cron, machine, Self::of_machine().ok()].into_iter().flatten().collect()
    }

    fn of_localtime() -> Option<Self> {
        let Ok(data) = std::fs::read("/etc/localtime") else { return Self::named("UTC").ok() };
        let target = std::fs::read_link("/etc/localtime").unwrap_or_default();
        let name = target
            .to_str()
            .and_then(|path| path.split_once("zoneinfo/"))
            .map_or("local time", |(_, name)| name);
        Some(Self::new(TimeZone::tzif(name, &data).ok()?, name))
    }

    fn of_process() -> Result<Self, String> {
        let variable = std::env::var_os("TZ").map(|value| value.to_string_lossy().into_owned());
        match (TimeZone::try_system().ok().filter(|rules| !rules.is_unknown()), variable) {
            (Some(rules), variable) => Ok(Self::new(rules, variable.as_deref().unwrap_or("local time"))),
            (None, Some(name)) => {
                Self::named(name.trim_start_matches(':')).map_err(|error| format!("in TZ, {error}"))
            }
            // Most images have no such file, and all their programs use UTC.
            (None, None) if Path::new("/etc/localtime").symlink_metadata().is_err() => Self::named("UTC"),
            (None, None) => {
                Err("could not read the time zone in /etc/localtime; begin with one, as in CRON_TZ=UTC"
                    .to_owned())
            }
        }
    }

    fn new(rules: TimeZone, given_name: &str) -> Self {
        Self {
            name: rules.iana_name().unwrap_or(given_name).replace(char::is_control, " "),
            rules,
            source: "--schedule",
        }
    }
}

impl fmt::Display for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (from {})", self.name, self.source)
    }
}
