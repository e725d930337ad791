//! `-o json-v1`: rewrites the JSON of a command into that of the release 6f68d71. The JSON of newer commands stays as it is.

use std::sync::{Mutex, OnceLock, PoisonError};

use clap::ArgMatches;
use palisade_proto::compat::{self, wide};
use palisade_proto::v1;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Result, Value, json};

use super::names::FLAGS;

/// The fields in the results of `demo`, `drill` and `elect` that were strings.
const WIDE_FIELDS: &str =
    "token first_token second_token session term ttl_ms pause_ms lock_delay_ms at_ms mark superseded_by";

/// Set if the user has asked for this format.
static SELECTED: OnceLock<Selected> = OnceLock::new();

struct Selected {
    /// The words of the command, separated by periods.
    command: String,
    arguments: ArgMatches,
    /// Why a watch has missed events. The snapshot that follows says it.
    missing: Mutex<Option<&'static str>>,
}

pub(super) fn select(mut matches: &ArgMatches) {
    let mut words = Vec::new();
    while let Some((word, inner)) = matches.subcommand() {
        words.push(word);
        matches = inner;
    }
    SELECTED.get_or_init(|| Selected {
        command: words.join("."),
        arguments: matches.clone(),
        missing: Mutex::default(),
    });
}

/// Returns the document to print in place of this one, or `None` if it stays. `null` means that nothing is printed.
pub(crate) fn rewrite(document: &impl Serialize) -> Result<Option<Value>> {
    SELECTED.get().map_or(Ok(None), |selected| selected.rewrite(serde_json::to_value(document)?))
}

fn read<T: DeserializeOwned>(value: &Value) -> Result<T> {
    T::deserialize(value)
}

impl Selected {
    fn rewrite(&self, mut new: Value) -> Result<Option<Value>> {
        let mut schema = self.command.as_str();
        let mut old = match schema {
            "status" => compat::status(&read(&new)?),
            "locks" => compat::locks(&read(&new)?),
            "sessions" => compat::sessions(&read(&new)?),
            "who" => compat::lock(&read(&new["lock"])?),
            "history" => {
                new.as_object_mut().and_then(|fields| fields.remove("job"));
                compat::history(self.text("name"), &read(&new)?)
            }
            "check" => compat::verdict(&read(&new["results"][0])?),
            "why" => why(&new)?,
            "top" => top(&new)?,
            "watch" => self.watch(&new)?,
            "incidents" => {
                schema = "audit";
                audit(new)?
            }
            "admin.break" | "admin.end-session" | "admin.capacity" | "admin.delay-rule"
            | "admin.settings" => self.admin(&new)?,
            "demo" | "drill" | "elect" | "explain" | "config.show" => {
                adjust(&mut new, schema);
                return Ok(Some(new));
            }
            _ => return Ok(None),
        };
        if !old.is_null() {
            old["schema"] = format!("palisade.{schema}/1").into();
        }
        Ok(Some(old))
    }

    fn argument<T: Clone + Send + Sync + 'static>(&self, id: &str) -> Option<&T> {
        self.arguments.try_get_one(id).ok().flatten()
    }

    fn text(&self, id: &str) -> &str {
        self.argument(id).map_or("", String::as_str)
    }

    fn admin(&self, new: &Value) -> Result<Value> {
        Ok(match self.command.as_str() {
            "admin.break" => {
                let v1::BreakLockResponse { holders, lock_delay_ms } = read(new)?;
                let holder =
                    |holder: &v1::Holder| json!({ "session": wide(holder.session), "client": holder.client });
                json!({
                    "lock": self.text("name"),
                    "slot": self.argument::<u32>("slot"),
                    "token": holders.first().map(|holder| wide(holder.token)),
                    "holders": holders.iter().map(holder).collect::<Value>(),
                    "closed_ms": wide(lock_delay_ms),
                })
            }
            "admin.end-session" => match self.argument("session") {
                Some(session) => {
                    json!({ "session": wide(*session), "held": new["holding"], "waited": new["waiting"] })
                }
                None => new.clone(),
            },
            "admin.capacity" => {
                json!({ "lock": self.text("name"), "capacity": self.argument::<u32>("slots") })
            }
            "admin.delay-rule" => {
                json!({ "prefix": self.text("prefix"), "removed": self.argument::<bool>("remove") })
            }
            _ => {
                let mut old = compat::settings(&read(new)?);
                rename(&mut old, "present", "settings");
                old["settings"]
                    .as_object_mut()
                    .into_iter()
                    .flat_map(|settings| settings.values_mut())
                    .for_each(widen);
                old
            }
        })
    }

    fn watch(&self, new: &Value) -> Result<Value> {
        let mut missing = self.missing.lock().unwrap_or_else(PoisonError::into_inner);
        let (kind, mut old, position) = if let Some(batch) = new.get("entries") {
            let v1::LockEntries { incarnation, entries } = read(batch)?;
            let entry = entries.into_iter().next().unwrap_or_default();
            ("entry", compat::entry(&entry), v1::LogPosition { incarnation, index: entry.index })
        } else if let Some(snapshot) = new.get("snapshot") {
            let v1::LockSnapshot { locks, position, .. } = read(snapshot)?;
            let locks: Value = locks.iter().map(compat::lock).collect();
            ("snapshot", json!({ "missing": missing.take(), "locks": locks }), position.unwrap_or_default())
        } else if let Some(position) = new.get("progress") {
            ("progress", json!({}), read(position)?)
        } else {
            *missing = Some(compat::missing(read::<v1::Resync>(&new["resync"])?.reason()));
            return Ok(Value::Null);
        };
        old["kind"] = kind.into();
        old["index"] = wide(position.index);
        old["position"] = compat::position(&position).into();
        Ok(old)
    }
}

fn why(new: &Value) -> Result<Value> {
    let mut old = compat::lock(&read(&new["lock"])?);
    old["why"] = new["why"].clone();
    old["history"] =
        read::<v1::GetHistoryResponse>(&new["history"])?.holds.iter().map(compat::hold).collect();
    Ok(old)
}

fn top(new: &Value) -> Result<Value> {
    Ok(json!({
        "status": compat::status(&read(&new["status"])?),
        "locks": compat::locks(&read(&new["locks"])?)["locks"],
        "sessions": compat::sessions(&read(&new["sessions"])?)["sessions"],
        "rejections": compat::rejections(&read(&new["rejections"])?)["rejections"],
        "more": (["locks", "sessions", "rejections"].iter().any(|list| new[list]["more"] == true)),
    }))
}

fn audit(mut new: Value) -> Result<Value> {
    let rejections = new.as_object_mut().and_then(|fields| fields.remove("rejections")).unwrap_or_default();
    new.as_object_mut().and_then(|fields| fields.remove("details"));
    let mut old = compat::audit(&read(&new)?);
    old["late_writers"] = read::<Option<_>>(&rejections)?.as_ref().map(compat::rejections).into();
    Ok(old)
}

/// Rewrites a result that has kept its structure, and all objects in it.
fn adjust(value: &mut Value, command: &str) {
    if let Value::Array(items) = value {
        return items.iter_mut().for_each(|item| adjust(item, command));
    }
    rename(value, "lowest_accepted", "mark");
    let Value::Object(fields) = value else { return };
    let name = fields.get("name").and_then(Value::as_str).unwrap_or_default().to_owned();
    if command == "explain" && !name.is_empty() {
        let (name, status) = compat::error_name(&name);
        fields.extend([("name".to_owned(), name.into()), ("http".to_owned(), status.into())]);
    }
    // Only `serve` has flags whose name means the same for all commands.
    if let Some((_, _, earlier)) =
        FLAGS.iter().find(|(of, current, _)| *of == "serve" && name == format!("--{current}"))
    {
        fields.insert("name".to_owned(), format!("--{earlier}").into());
    }
    for (name, field) in fields {
        if WIDE_FIELDS.split(' ').any(|wide| wide == name) { widen(field) } else { adjust(field, command) }
    }
}

fn rename(value: &mut Value, from: &str, to: &str) {
    if let Some(field) = value.as_object_mut().and_then(|fields| fields.remove(from)) {
        value[to] = field;
    }
}

fn widen(value: &mut Value) {
    if let Some(number) = value.as_u64() {
        *value = wide(number);
    }
}
