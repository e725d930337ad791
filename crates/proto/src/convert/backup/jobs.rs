//! Converts and checks the lines of a backup that belong to jobs.

use base64::prelude::{BASE64_STANDARD, Engine};
use palisade_core::command::{JobPart, JobState};
use palisade_core::ids::WallTime;
use palisade_core::job_details::Schedule;
use palisade_core::job_timeline::{EARLY_KEYS_MAX, GAPS_MAX};
use palisade_core::jobs::OlderKey;
use palisade_core::runs::is_short_line;

use crate::convert::BadArgument;

/// Applies the limits of a running job, because an admin can edit a backup.
pub(super) fn state_from(state: JobState) -> Result<JobPart, BadArgument> {
    let is_valid = state.schedule.as_ref().is_none_or(Schedule::is_valid)
        && state.gaps.len() <= GAPS_MAX
        && state.early_keys.len() <= EARLY_KEYS_MAX
        && state.early_keys.iter().all(|key| is_short_line(key));
    if !is_valid {
        return Err(BadArgument::new("the job has a control character, or a text or list that is too long"));
    }
    Ok(JobPart::State(state))
}

/// Returns Base64 of each key's hash and time, as big-endian 64-bit numbers. This lets all keys of a job fit into one page.
pub(super) fn keys(keys: &[OlderKey]) -> String {
    let numbers = keys.iter().flat_map(|key| [key.hash, key.left_at.0]);
    BASE64_STANDARD.encode(numbers.flat_map(u64::to_be_bytes).collect::<Vec<u8>>())
}

pub(super) fn keys_from(text: &str) -> Result<JobPart, BadArgument> {
    let invalid = || {
        BadArgument::new(format!(
            "a job's keys must be Base64 of at most {} keys with 16 bytes each",
            JobPart::KEYS_MAX
        ))
    };
    let bytes = BASE64_STANDARD.decode(text).map_err(|_| invalid())?;
    let (keys, rest) = bytes.as_chunks::<16>();
    if !rest.is_empty() || keys.len() > JobPart::KEYS_MAX {
        return Err(invalid());
    }
    let key = |both: u128| OlderKey { hash: (both >> 64) as u64, left_at: WallTime(both as u64) };
    Ok(JobPart::OlderKeys(keys.iter().copied().map(u128::from_be_bytes).map(key).collect()))
}
