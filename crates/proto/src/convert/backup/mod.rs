//! Converts between the lines of a backup file and the items of the lock table (docs/operate/backup.md).
//!
//! Each line is a JSON object. Start with `Line`: a backup creates it from a `BackupItem`, and a restore checks it and
//! converts it back with `Line::to_item`. The `Saved…` types define how values look in the file.

mod jobs;
mod saved;

use palisade_core::access::{Account, Credential, Overlap};
use palisade_core::command::{
    BackupItem, ClusterVersion, Command, ItemValue, JobPart, JobState, Restore, SetDelayRule, SetLimits,
};
use palisade_core::history::HistorySizes;
use palisade_core::ids::{KeyId, LockName, LockPrefix, Millis, Principal, Slot, WallTime};
use palisade_core::limits::{Limits, OVERLAP_MAX};
use palisade_core::payload::Checkpoint;
use palisade_core::reply::RestoreResult;
use palisade_core::table::LockTable;
use palisade_core::usage::Usage;
use serde::{Deserialize, Serialize};

pub use self::saved::{SavedHeader, SavedHold, SavedHolder, SavedIncident, SavedSettings};
use super::admin::{self, Settings};
use super::{BadArgument, access, common, refusal, watch};
use crate::v1::{self, restore_result::Kind};

/// The version of the file format.
pub const FORMAT: u32 = 1;
/// Maximum number of lines in one restore request. Together with `BATCH_BYTES_MAX`, it ensures that the request fits
/// into one log entry.
const BATCH_LINES_MAX: usize = 32;
/// Maximum total size of the lines in one restore request. A request with only one line may be larger.
const BATCH_BYTES_MAX: usize = 64 << 10;

/// Any line of a backup file except the first and the last one.
///
/// `changed` is the index of the log entry that last changed the item, plus the token base. A restore compares it to
/// keep the newer version.
///
/// A `value` of `None` means that the item was removed. `Option::deserialize` makes serde require an explicit `null`
/// for this. Otherwise a line that lacks `value` by mistake would remove the item.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Line {
    Settings {
        changed: u64,
        value: SavedSettings,
    },
    DelayRule {
        prefix: LockPrefix,
        changed: u64,
        #[serde(deserialize_with = "Option::deserialize")]
        value: Option<SavedRule>,
    },
    Checkpoint {
        lock: LockName,
        slot: Slot,
        changed: u64,
        #[serde(deserialize_with = "Option::deserialize")]
        value: Option<SavedCheckpoint>,
    },
    Principal {
        name: Principal,
        changed: u64,
        #[serde(deserialize_with = "Option::deserialize")]
        value: Option<SavedAccount>,
    },
    Incident(SavedIncident),
    /// A hold that ended without an incident.
    EndedHold(SavedHold),
    /// Follows the checkpoint of a job, and has its `changed`.
    Job {
        lock: LockName,
        changed: u64,
        value: JobState,
    },
    /// Follows a `Job` with some of its older keys.
    JobKeys {
        lock: LockName,
        changed: u64,
        value: String,
    },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedRule {
    min_ms: u64,
    max_ms: u64,
    fenced_by: Vec<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedCheckpoint {
    text: String,
    token: u64,
    owner: Principal,
}

/// The rights, limits and credentials of a principal.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedAccount {
    rights: Vec<String>,
    limits: Usage,
    /// `None` if the principal was revoked.
    credential: Option<SavedCredential>,
    /// The credential before the last renewal, which is valid until `overlap_until_us`.
    previous: Option<SavedCredential>,
    overlap_until_us: u64,
}

/// A credential. The ID of the request that issued it is left out on purpose. Otherwise an admin who reads the backup
/// could repeat the request with this ID, and would get the principal's access token in the response.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SavedCredential {
    generation: u64,
    /// `None` for client certificates.
    key_id: Option<KeyId>,
}

impl Line {
    pub fn parse(text: &str) -> Result<Self, BadArgument> {
        // Leave out the parser's message. It can quote the input, which may be huge or contain control characters.
        serde_json::from_str(text).map_err(|error| {
            BadArgument::new(format!("the line is not an item of a backup; see column {}", error.column()))
        })
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a line has only string keys, so it can be written as JSON")
    }

    /// Checks the line and returns its item, or `None` for incidents and ended holds, which aren't restored.
    ///
    /// `now` is the time of the restore. If a principal's previous credential is still valid then, it stays valid only
    /// until its original `overlap_until_us`.
    pub fn to_item(&self, now: WallTime) -> Result<Option<BackupItem>, BadArgument> {
        let (changed, value) = match self.clone() {
            Self::Settings { changed, value } => {
                let defaults = SetLimits { limits: Limits::default(), history: HistorySizes::default() };
                let Settings { limits, history, version: _ } = settings(defaults).with(&value.into());
                (changed, ItemValue::Settings(SetLimits { limits, history }))
            }
            Self::DelayRule { prefix, changed, value } => {
                let rule = value.map(|SavedRule { min_ms, max_ms, fenced_by }| v1::DelayRule {
                    prefix: String::new(),
                    min_ms,
                    max_ms,
                    fenced_by,
                });
                let request = v1::SetDelayRuleRequest { prefix: prefix.to_string(), rule };
                (changed, ItemValue::DelayRule(admin::set_delay_rule(&request)?))
            }
            Self::Checkpoint { lock, slot, changed, value } => {
                (changed, ItemValue::Checkpoint(lock, slot, value.map(checkpoint_from).transpose()?))
            }
            Self::Principal { name, changed, value } => {
                access::check_name(&name)?;
                let account = value.map(|saved| account_from(&name, saved, now)).transpose()?;
                (changed, ItemValue::Principal(name, account))
            }
            Self::Job { lock, changed, value } => (changed, ItemValue::Job(lock, jobs::state_from(value)?)),
            Self::JobKeys { lock, changed, value } => {
                (changed, ItemValue::Job(lock, jobs::keys_from(&value)?))
            }
            Self::Incident(_) | Self::EndedHold(_) => return Ok(None),
        };
        Ok(Some(BackupItem { changed, value }))
    }
}

impl From<BackupItem> for Line {
    fn from(BackupItem { changed, value }: BackupItem) -> Self {
        match value {
            ItemValue::Settings(set) => Self::Settings {
                changed,
                value: SavedSettings { cluster_version: None, ..settings(set).message().into() },
            },
            ItemValue::DelayRule(SetDelayRule { prefix, rule }) => {
                let value = rule.map(|rule| SavedRule {
                    min_ms: rule.least.0,
                    max_ms: rule.most.0,
                    fenced_by: rule.fenced_by.iter().map(ToString::to_string).collect(),
                });
                Self::DelayRule { prefix, changed, value }
            }
            ItemValue::Checkpoint(lock, slot, checkpoint) => {
                let value = checkpoint.map(|Checkpoint { token, data, owner }| SavedCheckpoint {
                    text: common::text(&data),
                    token: token.get(),
                    owner,
                });
                Self::Checkpoint { lock, slot, changed, value }
            }
            ItemValue::Principal(name, value) => Self::Principal { name, changed, value: value.map(account) },
            ItemValue::Job(lock, JobPart::State(value)) => Self::Job { lock, changed, value },
            ItemValue::Job(lock, JobPart::OlderKeys(keys)) => {
                Self::JobKeys { lock, changed, value: jobs::keys(&keys) }
            }
        }
    }
}

fn settings(SetLimits { limits, history }: SetLimits) -> Settings {
    Settings { limits, history, version: ClusterVersion::CURRENT }
}

fn checkpoint_from(
    SavedCheckpoint { text, token, owner }: SavedCheckpoint,
) -> Result<Checkpoint, BadArgument> {
    Ok(Checkpoint { token: common::token_from(token)?, data: common::text_from(&text)?, owner })
}

fn account(account: Account) -> SavedAccount {
    let saved = |Credential { generation, key, request_id: _ }| SavedCredential { generation, key_id: key };
    SavedAccount {
        rights: account.rights.iter().map(ToString::to_string).collect(),
        limits: account.limits,
        overlap_until_us: access::overlap_until_us(&account),
        credential: account.credential.map(saved),
        previous: account.overlap.map(|overlap| saved(overlap.credential)),
    }
}

fn account_from(name: &Principal, saved: SavedAccount, now: WallTime) -> Result<Account, BadArgument> {
    let credential = |SavedCredential { generation, key_id }| {
        access::credential(name, key_id, 0).map(|new| Credential { generation, key: new.key, request_id: 0 })
    };
    let length = Millis(saved.overlap_until_us.saturating_sub(now.0) / 1_000).min(OVERLAP_MAX);
    let previous = saved.previous.map(credential).transpose()?.filter(|_| length.0 > 0);
    Ok(Account {
        credential: saved.credential.map(credential).transpose()?,
        overlap: previous.map(|credential| Overlap { credential, began_at: now, length }),
        rights: access::rights(&saved.rights)?.into_iter().collect(),
        limits: saved.limits,
    })
}

/// Returns the first line of a backup of this table, or `None` if the cluster wasn't bootstrapped.
pub fn header(table: &LockTable) -> Option<v1::BackupHeader> {
    let (header, history) = (table.header(), table.history());
    let identity = header.identity.as_ref()?;
    Some(v1::BackupHeader {
        format: FORMAT,
        cluster_id: identity.cluster.to_string(),
        incarnation: identity.incarnation.to_string(),
        token_base: header.token_base.get(),
        last_token: header.token_base.at(header.applied),
        last_command_at_us: header.wall_max.0,
        slots_held: table.counts().held,
        lost_known_after: watch::known_after(history.expired_known_after(), header.token_base),
        others_known_after: watch::known_after(history.others_known_after(), header.token_base),
    })
}

/// Returns as many lines from the start as fit into one restore request. The first line always fits.
pub fn first_batch(lines: &[String]) -> &[String] {
    let mut bytes = 0;
    let fitting = lines.iter().take(BATCH_LINES_MAX).enumerate().take_while(|(at, line)| {
        bytes += line.len();
        *at == 0 || bytes <= BATCH_BYTES_MAX
    });
    &lines[..fitting.count()]
}

pub fn restore(by: Principal, message: &v1::RestoreRequest, now: WallTime) -> Result<Command, BadArgument> {
    if message.finishes {
        let error = || BadArgument::new("a request that finishes a restore must have no lines");
        return message.lines.is_empty().then_some(Command::FinishRestore).ok_or_else(error);
    }
    if first_batch(&message.lines).len() < message.lines.len() {
        return Err(BadArgument::new(format!(
            "a request can restore at most {BATCH_LINES_MAX} lines with {BATCH_BYTES_MAX} bytes; send several requests"
        )));
    }
    let items = message.lines.iter().map(|line| {
        Line::parse(line)?.to_item(now)?.ok_or_else(|| BadArgument::new("ended holds cannot be restored"))
    });
    Ok(Command::Restore(Restore { items: items.collect::<Result<_, _>>()?, by }))
}

pub(super) fn result(result: &RestoreResult) -> v1::RestoreResult {
    let (kind, reason) = match result {
        RestoreResult::Restored => (Kind::Restored, String::new()),
        RestoreResult::Unchanged => (Kind::Unchanged, String::new()),
        RestoreResult::NewerKept => (Kind::NewerKept, String::new()),
        RestoreResult::Refused(why) => (Kind::Refused, refusal::refusal(why).message),
    };
    v1::RestoreResult { kind: kind.into(), reason }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn principal(name: &str, rights: &[&str], key_id: Option<&str>) -> Value {
        let credential = json!({ "generation": 5, "key_id": key_id });
        let value = json!({
            "rights": rights, "limits": Usage::DEFAULT_LIMITS,
            "credential": credential, "previous": credential, "overlap_until_us": 9_000,
        });
        json!({ "principal": { "name": name, "changed": 7, "value": value } })
    }

    fn checkpoint(bytes: usize, token: u64) -> Value {
        let value = json!({ "text": "x".repeat(bytes), "token": token, "owner": "root" });
        json!({ "checkpoint": { "lock": "l", "slot": 0, "changed": 7, "value": value } })
    }

    fn is_accepted(line: &Value, count: usize) -> bool {
        let request = v1::RestoreRequest { lines: vec![line.to_string(); count], finishes: false };
        restore(Principal::root(), &request, WallTime(0)).is_ok()
    }

    #[test]
    fn restored_overlap_ends_at_its_original_time() {
        let saved = principal("a", &["admin"], Some("k"));
        let line = Line::parse(&saved.to_string()).unwrap();
        let restored_at = |now| json!(Line::from(line.to_item(WallTime(now)).unwrap().unwrap()));
        assert_eq!(restored_at(4_000), saved);
        assert_eq!(restored_at(9_000)["principal"]["value"]["previous"], Value::Null);
    }

    #[test]
    fn invalid_lines_and_large_batches_are_refused() {
        for line in [
            principal("a; reboot", &[], Some("k")),
            principal("a", &["acquire a*"], Some("k")),
            principal("a", &["admin"; 65], Some("k")),
            principal("no-uri", &[], None),
            checkpoint(4_097, 1),
            checkpoint(1, 0),
            json!({ "ended_hold": {} }),
            json!({ "principal": { "name": "a", "changed": 7 } }),
            json!({ "session": {} }),
            json!({ "job_keys": { "lock": "l", "changed": 7, "value": "AAAA" } }),
            json!({ "job_keys": { "lock": "l", "changed": 7, "value": "A".repeat(64_000) } }),
            json!({ "job": { "lock": "l", "changed": 7, "value": JobState { early_keys: vec!["\n".into()], ..JobState::default() } } }),
        ] {
            assert!(!is_accepted(&line, 1), "{line}");
        }
        // A request has at most 32 lines and 64 KiB. With their JSON, 16 checkpoints of 4 KiB exceed that size.
        assert_eq!([32, 33].map(|count| is_accepted(&checkpoint(1, 1), count)), [true, false]);
        assert_eq!([15, 16].map(|count| is_accepted(&checkpoint(4_096, 1), count)), [true, false]);
    }
}
