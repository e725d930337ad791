//! `palisade serve --log-format json`: turns the messages that don't come from `tracing` into lines like those of its JSON formatter.

use std::ffi::OsString;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};
use tracing::Level;

static IS_SELECTED: AtomicBool = AtomicBool::new(false);

/// Values of `--log-format`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogFormat {
    Text,
    Json,
}

pub(crate) fn format(text: &str) -> Result<LogFormat, String> {
    match text.trim().to_lowercase().as_str() {
        "text" => Ok(LogFormat::Text),
        "json" => Ok(LogFormat::Json),
        _ => Err("use text or json".to_owned()),
    }
}

/// Finds the format in the command line of `serve`. This can't wait for the parser, whose errors need the format too.
pub(crate) fn select(words: &[OsString]) {
    let words: Vec<_> = words.iter().map(|word| word.to_string_lossy()).collect();
    let joined = words.iter().find_map(|word| word.strip_prefix("--log-format="));
    let separate = words.windows(2).find(|pair| pair[0] == "--log-format").map(|pair| &*pair[1]);
    let variable = std::env::var("PALISADE_LOG_FORMAT").unwrap_or_default();
    let chosen = format(joined.or(separate).unwrap_or(&variable));
    IS_SELECTED.store(chosen == Ok(LogFormat::Json), Ordering::Relaxed);
}

pub(crate) fn is_selected() -> bool {
    IS_SELECTED.load(Ordering::Relaxed)
}

/// Returns a line without its line break. `fields` is an object with at least a `message`.
pub(crate) fn line(level: Level, mut fields: Value) -> String {
    fields["timestamp"] = format!("{:.6}", jiff::Timestamp::now()).into();
    fields["level"] = level.as_str().into();
    fields["target"] = "palisade".into();
    fields.to_string()
}

/// Returns the line for a message of `say!`. A node uses that only for warnings and errors.
pub(crate) fn of_message(text: &str) -> String {
    let text = text.trim_prefix("palisade: ").trim_end();
    match text.strip_prefix("warning: ") {
        Some(warning) => line(Level::WARN, json!({ "message": warning })),
        None => line(Level::ERROR, json!({ "message": text })),
    }
}

/// Returns the line that reports missing lines, with the message in `text` as its alternative.
pub(crate) fn count_or(text: String, message: &str, count: u64) -> String {
    if is_selected() { line(Level::WARN, json!({ "message": message, "count": count })) } else { text }
}
