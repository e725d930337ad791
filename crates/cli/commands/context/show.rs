//! Prints contexts for people and for other programs. Only [`token`] and [`curl`] print the access token.

use std::io::{self, Write};
use std::path::Path;

use anyhow::Context as _;
use palisade_client::{Context, ContextFolder, ContextInUse};
use serde::Serialize;
use serde_json::json;

use super::store;
use crate::args::Globals;
use crate::output::{Output, table};

/// The parts of a context that aren't secret.
#[derive(Default, Serialize)]
struct Summary {
    /// `None` if only endpoints are configured.
    name: Option<String>,
    file: Option<String>,
    selected: bool,
    endpoints: Vec<String>,
    tls: bool,
    /// The principal that the access token names. The cluster may have revoked it.
    principal: Option<String>,
    /// Why the context is unusable.
    error: Option<String>,
}

impl Summary {
    fn of(context: &Context, path: Option<&Path>) -> Self {
        let selected = ContextFolder::of_user().ok().and_then(|folder| folder.selected());
        let token = context.access_token();
        Self {
            name: path.map(store::name_of),
            file: path.map(|path| path.display().to_string()),
            selected: path.is_some() && path == selected.as_deref(),
            endpoints: context.endpoints.clone(),
            tls: context.authority.is_some(),
            error: token.as_ref().err().map(ToString::to_string),
            principal: token.ok().flatten().as_deref().and_then(principal),
        }
    }

    fn read(path: &Path) -> Self {
        match Context::read(path) {
            Ok(context) => Self::of(&context, Some(path)),
            Err(error) => {
                Self { error: Some(error.to_string()), ..Self::of(&Context::default(), Some(path)) }
            }
        }
    }

    /// Returns the endpoints, or why the context is unusable.
    fn endpoints_or_error(&self) -> String {
        self.error.clone().unwrap_or_else(|| self.endpoints.join(","))
    }
}

/// Returns the principal of an access token, which has the form `pal1.PRINCIPAL.GENERATION.MAC`.
pub(in crate::commands) fn principal(token: &str) -> Option<String> {
    token.strip_prefix("pal1.")?.rsplitn(3, '.').nth(2).map(str::to_owned)
}

fn or_dash(text: Option<&String>) -> String {
    text.map_or("–", String::as_str).to_owned()
}

pub(super) fn list(globals: &Globals) -> anyhow::Result<()> {
    let contexts: Vec<_> =
        store::list(&ContextFolder::of_user()?).iter().map(|path| Summary::read(path)).collect();
    let row = |summary: &Summary| {
        let selected = if summary.selected { "yes" } else { "no" }.to_owned();
        [
            or_dash(summary.name.as_ref()),
            selected,
            or_dash(summary.principal.as_ref()),
            summary.endpoints_or_error(),
        ]
    };
    let to_text = |_| match contexts.as_slice() {
        [] => "You have no contexts. `palisade dev` and `palisade context new` create one.".to_owned(),
        contexts => table(&["CONTEXT", "SELECTED", "PRINCIPAL", "ENDPOINTS"], contexts.iter().map(row)),
    };
    Ok(Output::new(globals).report("palisade.contexts/1", to_text, || json!({ "contexts": contexts }))?)
}

pub(super) fn show(globals: &Globals) -> anyhow::Result<()> {
    let ContextInUse { context, path } = globals.context()?;
    let summary = Summary::of(&context, path.as_deref());
    let lines = [
        ("file", or_dash(summary.file.as_ref())),
        ("endpoints", summary.endpoints_or_error()),
        ("TLS", if summary.tls { "yes" } else { "no" }.to_owned()),
        ("principal", or_dash(summary.principal.as_ref())),
    ];
    let to_text = |_| lines.map(|(name, value)| format!("{name:9}  {value}")).join("\n");
    Ok(Output::new(globals).report("palisade.context/1", to_text, || json!(summary))?)
}

pub(super) fn authority(globals: &Globals) -> anyhow::Result<()> {
    let authority = globals.context()?.context.authority;
    let authority =
        authority.context("no context with a CA certificate is in use; name one with --context")?;
    Ok(io::stdout().write_all(authority.as_bytes())?)
}

pub(super) fn token(globals: &Globals) -> anyhow::Result<()> {
    let token = globals.context()?.context.access_token()?;
    let token = token.context("no context with an access token is in use; name one with --context")?;
    Ok(writeln!(io::stdout(), "{token}")?)
}

/// Prints a config file for `curl -K`. This keeps the access token out of curl's arguments, which other users can read.
pub(super) fn curl(globals: &Globals) -> anyhow::Result<()> {
    let ContextInUse { context, path } = globals.context()?;
    let mut authority_file = None;
    if let (Some(authority), Some(path)) = (&context.authority, path) {
        let file = store::authority_file(&path);
        match write_if_changed(&file, authority) {
            Ok(()) => authority_file = Some(file),
            Err(_) if globals.quiet => {}
            Err(error) => say!(
                "palisade: could not write {}: {error}; pass the output of `palisade context authority` to curl with --cacert",
                file.display()
            ),
        }
    }
    let header = context.access_token()?.map(|token| ("header", format!("Authorization: Bearer {token}")));
    let files = [("cacert", authority_file), ("cert", context.certificate_file), ("key", context.key_file)];
    let files = files.into_iter().filter_map(|(option, file)| Some((option, file?.display().to_string())));
    for (option, value) in files.chain(header) {
        // curl understands the escapes of JSON for quotes, backslashes and line breaks.
        writeln!(io::stdout(), "{option} = {}", json!(value))?;
    }
    Ok(())
}

/// Replaces the file in one step, because another curl may be reading it.
fn write_if_changed(path: &Path, text: &str) -> io::Result<()> {
    if std::fs::read_to_string(path).is_ok_and(|old| old == text) {
        return Ok(());
    }
    let mut file = tempfile::NamedTempFile::new_in(path.with_file_name(""))?;
    file.write_all(text.as_bytes())?;
    file.persist(path)?;
    Ok(())
}
