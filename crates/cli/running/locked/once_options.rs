//! The options of `palisade lock` that give a run its key.

use std::time::Duration;

use anyhow::{anyhow, ensure};
use clap::{ArgGroup, Args};
use palisade_client::OnceRecord;
use palisade_core::job_details::JobOptions;
use palisade_core::limits::PAYLOAD_BYTES_MAX;
use palisade_core::runs::Label;

use crate::args::duration;
use crate::running::schedule::{CronSchedule, Invocation, now};

/// The size of the longest detail of a label.
pub(super) const DETAIL_BYTES_MAX: usize = 100;

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("key").conflicts_with_all(["checkpoint", "fence_command"]).requires("job"))]
pub(crate) struct OnceArgs {
    /// Run once per time in this cron expression, and report missed runs; your scheduler still starts the command
    ///
    /// Use five fields, such as '30 4 * * 1-5', or a shorthand such as @daily. The time zone comes from TZ or the machine, unless
    /// the expression specifies one: 'CRON_TZ=Europe/Berlin 30 4 * * *'.
    #[arg(long, value_name = "CRON", group = "key", value_parser = CronSchedule::parse)]
    schedule: Option<CronSchedule>,
    /// With --schedule, exit with 0 instead of running once the next scheduled time has come or a later one has succeeded
    /// [default: catch up, in any order]
    #[arg(long, requires = "schedule", conflicts_with = "once", hide_short_help = true)]
    skip_overtaken: bool,
    /// With --schedule, report the job as late if no run has started this long after the scheduled time
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "10m", requires = "schedule", conflicts_with = "once", hide_short_help = true)]
    grace: Duration,
    /// Skip the command if it has already succeeded with this key, such as a file name (up to 100 bytes)
    #[arg(long, value_name = "KEY", group = "key", value_parser = key)]
    once: Option<String>,
    /// From now on, make this job also remember keys that contain no year, such as orders-17.csv [default: forget them
    /// eventually, because they can recur]
    #[arg(long, requires = "key", hide_short_help = true)]
    keep_keys: bool,
}

/// The key of a run, and what it tells the cluster about its job.
pub(crate) struct Once {
    pub(super) key: String,
    pub(super) options: JobOptions,
    /// `None` with `--once`.
    pub(super) invocation: Option<Invocation>,
    pub(super) skips_overtaken: bool,
}

impl OnceArgs {
    /// Returns the name of the option that gives the key.
    pub(crate) fn option(&self) -> Option<&'static str> {
        self.schedule.as_ref().map(|_| "--schedule").or(self.once.as_ref().map(|_| "--once"))
    }

    /// Call this before the wait for the lock, because the time of the start decides the key.
    pub(crate) fn prepare(&self, metadata: &str) -> anyhow::Result<Option<Once>> {
        let mut options = JobOptions::default();
        options.keeps_keys = self.keep_keys;
        let invocation = self.schedule.as_ref().map(|schedule| Invocation::new(schedule, now(), self.grace));
        let invocation = invocation.transpose().map_err(|error| anyhow!(error))?;
        options.schedule = invocation.as_ref().map(Invocation::for_cluster);
        let key = match (&invocation, &self.once) {
            (Some(invocation), _) => invocation.key(),
            (None, Some(key)) => key.clone(),
            (None, None) => return Ok(None),
        };
        if has_placeholder(&key) {
            say!(
                "palisade: warning: the key {key:?} seems to have a placeholder that no shell has replaced; if it never changes, the job runs only once, so use --schedule"
            );
        }
        let once = Once { key, options, invocation, skips_overtaken: self.skip_overtaken };
        once.check_room(metadata)?;
        Ok(Some(once))
    }
}

impl Once {
    /// Returns the metadata of the hold, from which the cluster learns the key, the options, and why the run has failed.
    pub(super) fn metadata(&self, own: &str, detail: &str) -> String {
        Label { key: &self.key, detail }.append_to(&self.options.append_to(own))
    }

    fn check_room(&self, metadata: &str) -> anyhow::Result<()> {
        let room = PAYLOAD_BYTES_MAX - self.metadata("", &"x".repeat(DETAIL_BYTES_MAX)).len();
        if metadata.len() > room {
            let size =
                format!("--metadata has {} bytes, but this job leaves room for {room}", metadata.len());
            ensure!(self.options == JobOptions::default(), size);
            say!("palisade: warning: {size}, so the cluster may miss its result and its older keys");
        }
        Ok(())
    }
}

/// Checks the value of `--once`.
fn key(text: &str) -> Result<String, String> {
    OnceRecord::check_key(text)?;
    if calls_date(text) {
        return Err("no shell has run `date`, so the key would never change, and the job would run only once; use --schedule with the job's cron expression".to_owned());
    }
    Ok(text.to_owned())
}

/// Returns whether a key has `$(date …)` or `` `date …` `` as text.
fn calls_date(key: &str) -> bool {
    let is_date = |command: &str| {
        let mut words = command.split([' ', ')']).filter(|word| !word.is_empty() && !word.contains('='));
        words.next().is_some_and(|program| program == "date" || program.ends_with("/date"))
    };
    key.split("$(").skip(1).chain(key.split('`').skip(1).step_by(2)).any(is_date)
}

fn has_placeholder(key: &str) -> bool {
    let is_variable =
        |rest: &str| rest.starts_with(|first: char| first.is_ascii_uppercase() || "({".contains(first));
    let has_word_between = |open: char, close: char| {
        let mut insides = key.split(open).skip(1).map(|rest| rest.split(close).next().unwrap_or(rest));
        insides.any(|word| {
            word.chars().all(|letter| letter.is_ascii_alphabetic() || letter == '_')
                && key.contains(&format!("{open}{word}{close}"))
        })
    };
    key.split('$').skip(1).any(is_variable)
        || ["`", "{{", "%F", "%Y"].iter().any(|start| key.contains(start))
        || [('{', '}'), ('<', '>'), ('%', '%')].into_iter().any(|(open, close)| has_word_between(open, close))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_call_of_date_is_refused() {
        for text in ["$(date +%F)", "a-$(date)", "$$( /bin/date -u +%F)", "`date +%F`", "$(TZ=UTC date +%s)"]
        {
            assert!(key(text).unwrap_err().contains("--schedule"), "{text}");
        }
        for text in [
            "$(hostname)",
            "$(update-id)",
            "${DATE}",
            "$TODAY",
            "$(DATE)",
            "{{ ds }}",
            "%Y-%m-%d",
            "`id`date",
        ] {
            assert!(key(text).is_ok() && has_placeholder(text), "{text}");
        }
        assert!(["{date}", "{}", "a-<date>", "%DATE%"].into_iter().all(has_placeholder));
        for text in
            ["date", r#"{"id":7}"#, "caf%C3%A9", "2027-01-01", "5$-coupon", "a%20b.csv", "report (date).csv"]
        {
            assert!(key(text).is_ok() && !has_placeholder(text), "{text}");
        }
    }
}
