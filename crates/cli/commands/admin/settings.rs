//! `palisade admin settings` and `palisade admin delay-rule`: settings that apply to the whole cluster.

use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::Args;
use palisade_core::ids::LockPrefix;
use palisade_proto::v1;

use crate::args::values;
use crate::args::{Globals, duration};
use crate::cluster::endpoints::connect;
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::{Output, span, table};

/// `palisade admin settings`
#[derive(Debug, Args)]
#[command(after_help = "\
These settings apply to the whole cluster; per-node limits are flags of `palisade serve`. If you lower a limit below current \
usage, existing sessions and locks are kept and only new requests fail.

Setting cluster_version can't be undone, and it stops every node that doesn't support that version. Use `palisade admin \
upgrade` instead, which checks the nodes first.

Exit codes: 0 shown or changed, 2 unknown setting or value out of range, 3 no response in time.")]
pub(crate) struct SettingsArgs {
    /// Settings to change [default: show all settings]
    #[arg(value_name = "NAME=VALUE")]
    set: Vec<String>,
}

/// `palisade admin delay-rule`
#[derive(Debug, Args)]
#[command(after_help = "\
If several rules match a lock, the one with the longest prefix applies. A request for a lock-delay outside the range fails, \
and a request that doesn't specify one uses the cluster default, clamped to the range. Locks that are already held keep \
their lock-delay.

Exit codes: 0 changed, 2 invalid rule, 3 no response in time.")]
pub(crate) struct DelayRuleArgs {
    /// Lock name prefix; an empty prefix matches all locks
    prefix: String,
    /// Shortest lock-delay that a holder may choose (0s to 60s)
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "0s")]
    min: Duration,
    /// Longest lock-delay that a holder may choose (0s to 60s)
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "60s")]
    max: Duration,
    /// Every resource that these locks protect; the lock-delay ends early once each one confirms that it rejects the old fencing
    /// token; applies to requests that don't list their own resources
    #[arg(long, value_name = "RESOURCE", value_delimiter = ',')]
    fenced_by: Vec<String>,
    /// Remove the rule
    #[arg(long, conflicts_with_all = ["min", "max", "fenced_by"])]
    remove: bool,
}

/// A setting, and functions that read and write its field in `v1::Settings`.
struct Setting {
    name: &'static str,
    get: fn(&v1::Settings) -> Option<u64>,
    set: fn(&mut v1::Settings, u64) -> anyhow::Result<()>,
}

macro_rules! setting {
    ($name:ident) => {
        Setting {
            name: stringify!($name),
            get: |settings| settings.$name.map(u64::from),
            set: |settings, value| {
                settings.$name = Some(value.try_into().context(concat!(stringify!($name), " is too large"))?);
                Ok(())
            },
        }
    };
}

const SETTINGS: [Setting; 15] = [
    setting!(sessions_max),
    setting!(locks_max),
    setting!(acquisitions_per_session_max),
    setting!(waiters_per_lock_max),
    setting!(outcomes_per_session_max),
    setting!(ended_sessions_max),
    setting!(slot_memories_max),
    setting!(principals_max),
    setting!(lock_delay_default_ms),
    setting!(checkpoint_bytes_max),
    setting!(delay_rules_max),
    setting!(deadlock_search_max),
    setting!(history_expired_max),
    setting!(history_others_max),
    setting!(cluster_version),
];

/// Parses arguments of the form NAME=VALUE. Settings without an argument stay `None`.
fn parse(arguments: &[String]) -> anyhow::Result<v1::Settings> {
    let mut settings = v1::Settings::default();
    for argument in arguments {
        let (name, value) =
            argument.split_once('=').with_context(|| format!("expected NAME=VALUE, but got {argument:?}"))?;
        let name = name.trim();
        let setting = SETTINGS.iter().find(|setting| setting.name == name);
        let setting = setting.with_context(|| {
            let names: Vec<&str> = SETTINGS.iter().map(|setting| setting.name).collect();
            format!("there is no setting {name:?}. The settings are {}", names.join(", "))
        })?;
        let value = match values::count(value) {
            Err(_) if name.ends_with("_ms") => {
                values::duration(value).map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
            }
            Err(_) if name.contains("_bytes") => values::bytes(value),
            count => count,
        };
        let value = value.map_err(|why| anyhow!("{name}: {why}"))?;
        (setting.set)(&mut settings, value)?;
    }
    Ok(settings)
}

pub(super) async fn settings(globals: &Globals, arguments: &SettingsArgs) -> Result<Exit, Failure> {
    let changed = parse(&arguments.set).map_err(|error| Failure::new(Exit::USAGE, error))?;
    let client = connect(globals).await?;
    if !arguments.set.is_empty() {
        client.set_settings(changed).await?;
    }
    let settings = client.settings().await?;
    Output::new(globals).print(|_| lines(&settings), &settings)?;
    Ok(Exit::OK)
}

fn lines(response: &v1::GetSettingsResponse) -> String {
    let settings = response.settings.unwrap_or_default();
    let value = |setting: &Setting| {
        (setting.get)(&settings).map_or_else(|| "–".to_owned(), |value| value.to_string())
    };
    let mut text = table(
        &["SETTING", "VALUE"],
        SETTINGS.iter().map(|setting| [setting.name.to_owned(), value(setting)]),
    );
    text.push_str(&format!("\nnewest cluster version that this node supports: {}", response.newest_version));
    for rule in &response.delay_rules {
        let time = |ms: u64| span(Duration::from_millis(ms));
        text.push_str(&format!(
            "\nlock-delays of locks with the prefix {:?}: {} to {}",
            rule.prefix,
            time(rule.min_ms),
            time(rule.max_ms)
        ));
        if !rule.fenced_by.is_empty() {
            text.push_str(&format!("; tokens are checked by {}", rule.fenced_by.join(", ")));
        }
    }
    text
}

pub(super) async fn delay_rule(globals: &Globals, arguments: &DelayRuleArgs) -> Result<Exit, Failure> {
    let prefix = LockPrefix::new(&arguments.prefix).map_err(|error| Failure::new(Exit::USAGE, error))?;
    if arguments.min > arguments.max {
        return Err(Failure::new(Exit::USAGE, anyhow!("--min must not be larger than --max")));
    }
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let rule = (!arguments.remove).then(|| v1::DelayRule {
        min_ms: millis(arguments.min),
        max_ms: millis(arguments.max),
        fenced_by: arguments.fenced_by.clone(),
        ..v1::DelayRule::default()
    });
    connect(globals).await?.set_delay_rule(&prefix, rule).await?;
    let to_text = |_: Output| match arguments.remove {
        true => format!("removed the rule for the prefix {:?}", arguments.prefix),
        false => format!(
            "locks with the prefix {:?} now have lock-delays from {} to {}",
            arguments.prefix,
            span(arguments.min),
            span(arguments.max)
        ),
    };
    Output::new(globals).print(to_text, &v1::SetDelayRuleResponse {})?;
    Ok(Exit::OK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_named_settings_are_changed() {
        let set = parse(&["sessions_max=5".to_owned(), "cluster_version=2".to_owned()]).unwrap();
        assert_eq!((set.sessions_max, set.cluster_version, set.locks_max), (Some(5), Some(2), None));
        for invalid in ["sessions_max", "sessions=5", "sessions_max=-1", "principals_max=99999999999"] {
            assert!(parse(&[invalid.to_owned()]).is_err(), "{invalid}");
        }
    }

    #[test]
    fn all_settings_of_the_protocol_are_listed() {
        let fields = format!("{:?}", v1::Settings::default());
        assert_eq!(fields.matches(": None").count(), SETTINGS.len(), "{fields}");
        assert!(SETTINGS.iter().all(|setting| fields.contains(&format!("{}: ", setting.name))));
    }
}
