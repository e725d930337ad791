//! Reads and writes contexts. A context is a JSON file with everything that a client needs to connect to a cluster.
//!
//! `docs/use/contexts.md` describes the file. [`ContextFolder`] is the folder in which a user keeps named contexts.

use std::fmt;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use palisade_host::input;
use palisade_host::tls::{certificates_of, has_private_key};
use serde::{Deserialize, Serialize};

/// The endpoint of a client without any configuration.
const LOCAL_ENDPOINT: &str = "127.0.0.1:7170";

/// The nodes of a cluster, the authority of their certificates, and the credential of a client.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Context {
    /// The nodes, as `host:port` of their client ports.
    pub endpoints: Vec<String>,
    /// The certificates of the authorities that the client trusts, as PEM. With `None`, the client doesn't use TLS.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub authority: Option<String>,
    /// The name that the certificate of each node must have. `None` means the host of its endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server_name: Option<String>,
    /// The access token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// A file with the access token, instead of `token`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_file: Option<PathBuf>,
    /// A PEM file with the client's certificate, for a cluster that uses your own PKI.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_file: Option<PathBuf>,
    /// A PEM file with the private key of `certificate_file`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
}

/// Leaves out the access token, because programs log their configuration.
impl fmt::Debug for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context").field("endpoints", &self.endpoints).finish_non_exhaustive()
    }
}

/// The reason why a context can't be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ContextError {
    /// The context, or a file that it names, is missing or damaged.
    #[error("could not read {}: {message}", path.display())]
    Read {
        /// The path of the file.
        path: PathBuf,
        /// An explanation for people.
        message: String,
    },
    /// A field has a wrong value, or doesn't fit the other fields.
    #[error("the context is invalid: {0}")]
    Invalid(String),
    /// The environment doesn't say where the user's contexts are.
    #[error("there is no directory for contexts: set HOME or XDG_CONFIG_HOME, or give the path of a context")]
    NoFolder,
}

impl Context {
    /// Reads a context. Relative paths in it start at the folder of the file.
    ///
    /// # Errors
    ///
    /// If the file can't be read, or isn't a context.
    pub fn read(path: impl AsRef<Path>) -> Result<Self, ContextError> {
        Self::parse(&read_text(path.as_ref())?, path.as_ref())
    }

    /// Parses the content of a context. Relative paths in it start at the folder of `path`, and errors name that path.
    ///
    /// # Errors
    ///
    /// If the text isn't a context.
    pub fn parse(text: &str, path: &Path) -> Result<Self, ContextError> {
        let mut context =
            Self::from_json(text).map_err(|message| ContextError::Read { path: path.to_owned(), message })?;
        let files = [&mut context.token_file, &mut context.certificate_file, &mut context.key_file];
        for file in files.into_iter().flatten() {
            *file = folder_of(path).join(&*file);
        }
        context.endpoints = input::addresses(&context.endpoints, context.authority.is_some());
        if let Some(pem) = context.authority.as_mut().filter(|pem| has_private_key(pem)) {
            *pem = certificates_of(pem);
        }
        Ok(context)
    }

    fn from_json(text: &str) -> Result<Self, String> {
        if text.trim().is_empty() {
            return Err("the file is empty; get a new context with `palisade access renew`".to_owned());
        }
        let mut json = serde_json::Deserializer::from_str(text);
        let context = serde_path_to_error::deserialize(&mut json).map_err(|error| {
            // Such an error quotes the wrong value, which can be the access token.
            match error.inner().to_string().starts_with("invalid type") {
                true if error.path().iter().len() == 0 => {
                    "it is not a context, which is a JSON object".to_owned()
                }
                true => format!("it is not a context: `{}` has the wrong type", error.path()),
                false => format!("it is not a context: {}", error.inner()),
            }
        })?;
        let why = "it has more than one JSON object, or text after it; keep only the newest object";
        json.end().map(|()| context).map_err(|_| why.to_owned())
    }

    /// Returns the content of the file, including the access token.
    ///
    /// # Panics
    ///
    /// If a path in the context isn't UTF-8.
    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).expect("the paths of a context are UTF-8") + "\n"
    }

    /// Writes a file that only its owner can read. Running clients see either the old file or the complete new one.
    ///
    /// # Errors
    ///
    /// If the folder of the file is missing or isn't writable.
    pub fn write(&self, path: impl AsRef<Path>) -> io::Result<()> {
        let mut file = tempfile::NamedTempFile::new_in(folder_of(path.as_ref()))?;
        file.write_all(self.to_json().as_bytes())?;
        file.as_file().sync_all()?;
        file.persist(&path)?;
        std::fs::File::open(folder_of(path.as_ref()))?.sync_all()
    }

    /// Returns the access token from `token` or `token_file`, or `None` if the context has neither.
    ///
    /// # Errors
    ///
    /// If the access token is unusable. Also if the context has no authority, because an access token needs TLS.
    pub fn access_token(&self) -> Result<Option<String>, ContextError> {
        let invalid = |text: &str| Err(ContextError::Invalid(text.to_owned()));
        let token = match (&self.token, &self.token_file) {
            (None, None) => return Ok(None),
            (Some(_), Some(_)) => return invalid("it has both `token` and `token_file`; remove one of them"),
            (Some(token), None) => token.clone(),
            (None, Some(file)) => read_text(file)?.trim().to_owned(),
        };
        if self.authority.is_none() {
            return invalid(
                "an access token is only sent over TLS; add the cluster's CA certificate as `authority`",
            );
        }
        if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return invalid("the access token must be one word of printable ASCII characters");
        }
        Ok(Some(token))
    }
}

pub(crate) fn read_text(path: &Path) -> Result<String, ContextError> {
    input::read_text(path).map_err(|error| unreadable(path, &error))
}

fn unreadable(path: &Path, error: &io::Error) -> ContextError {
    ContextError::Read { path: path.to_owned(), message: error.to_string() }
}

pub(crate) fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// A context, and the file that it came from.
#[derive(Clone, Debug)]
pub struct ContextInUse {
    /// The content of the file when it was read.
    pub context: Context,
    /// The absolute path of the file, or `None` if there is no file.
    pub path: Option<PathBuf>,
}

impl ContextInUse {
    /// Finds the context to use. Unless there is [that of tests](Self::of_tests), the first case that applies decides:
    ///
    /// 1. `named` is given: that context. It is a name or a path, as for [`ContextFolder::resolve`].
    /// 2. `endpoints` isn't empty: these endpoints, without TLS.
    /// 3. The user has selected a context in the `ContextFolder`: that context.
    /// 4. Otherwise: 127.0.0.1:7170, without TLS.
    ///
    /// # Errors
    ///
    /// If the named or selected context can't be read.
    pub fn find(named: Option<&Path>, endpoints: &[String]) -> Result<Self, ContextError> {
        if let Some(private) = Self::of_tests() {
            return private;
        }
        let plain = |endpoints| Ok(Self { context: Context { endpoints, ..Context::default() }, path: None });
        if let Some(named) = named {
            return Self::read(&ContextFolder::resolve(named)?);
        }
        if !endpoints.is_empty() {
            return plain(endpoints.to_vec());
        }
        match ContextFolder::of_user().ok().and_then(|folder| folder.selected()) {
            Some(path) => Self::read(&path),
            None => plain(vec![LOCAL_ENDPOINT.to_owned()]),
        }
    }

    /// Returns the context of `palisade dev -- COMMAND`, if this process runs below it. It replaces the program's own choice, so that
    /// no test reaches a real cluster.
    pub fn of_tests() -> Option<Result<Self, ContextError>> {
        let path = std::env::var_os("PALISADE_TEST_CLUSTER").filter(|path| !path.is_empty())?;
        Some(Self::read(Path::new(&path)))
    }

    pub(crate) fn read(path: &Path) -> Result<Self, ContextError> {
        // Don't resolve symbolic links. Kubernetes updates a mounted secret by changing a link, so a resolved path would keep
        // pointing to the old version.
        let path = std::path::absolute(path).map_err(|error| unreadable(path, &error))?;
        Ok(Self { context: Context::read(&path)?, path: Some(path) })
    }
}

/// The folder with the contexts of a user. It has a file `NAME.json` for each one, and a link to the selected one.
#[derive(Clone, Debug)]
pub struct ContextFolder(PathBuf);

impl ContextFolder {
    /// Returns `$XDG_CONFIG_HOME/palisade`, or `~/.config/palisade`. The folder may not exist yet.
    ///
    /// # Errors
    ///
    /// If neither `XDG_CONFIG_HOME` nor `HOME` is an absolute path.
    pub fn of_user() -> Result<Self, ContextError> {
        let variable = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
        let base = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")));
        base.map(|base| Self(base.join("palisade"))).ok_or(ContextError::NoFolder)
    }

    /// Returns the file of a context. A word without `/` and `.` is a name in the user's folder. Everything else is a path.
    ///
    /// # Errors
    ///
    /// If the argument is JSON text instead of a name or a path. For a name, also if [`ContextFolder::of_user`] fails.
    pub fn resolve(name_or_path: &Path) -> Result<PathBuf, ContextError> {
        // The user passed the JSON itself instead of a path. The error "could not read PATH" would then print all of it,
        // including the access token.
        if name_or_path.to_string_lossy().trim_start().starts_with('{') {
            return Err(ContextError::Invalid(
                "expected a name or a path, but got JSON; save it to a file".to_owned(),
            ));
        }
        match name_or_path.to_str().filter(|word| !word.contains(['/', '.'])) {
            Some(name) => Ok(Self::of_user()?.file(name)),
            None => Ok(name_or_path.to_owned()),
        }
    }

    /// Returns the path of the folder.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Returns the file of the context with this name.
    pub fn file(&self, name: &str) -> PathBuf {
        self.0.join(format!("{name}.json"))
    }

    /// Returns the path of the link to the selected context.
    pub fn link(&self) -> PathBuf {
        self.file("current")
    }

    /// Returns the file of the selected context. This is the target of the link, so a running client keeps its cluster when
    /// the user selects another one.
    pub fn selected(&self) -> Option<PathBuf> {
        let link = self.link();
        match link.read_link() {
            Ok(target) => Some(self.0.join(target)),
            Err(_) => link.exists().then_some(link),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn context() -> Context {
        Context {
            endpoints: vec!["a:1".to_owned()],
            authority: Some("PEM".to_owned()),
            token: Some("pal1.secret".to_owned()),
            ..Context::default()
        }
    }

    #[test]
    fn a_written_context_is_private_and_can_be_read() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.json");
        std::fs::write(&path, "an older file that others can read").unwrap();
        context().write(&path).unwrap();
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(Context::read(&path), Ok(context()));
    }

    #[test]
    fn a_relative_token_file_is_next_to_the_context() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.json");
        Context { token: None, token_file: Some("token".into()), ..context() }.write(&path).unwrap();
        std::fs::write(folder.path().join("token"), "pal1.other\n").unwrap();
        assert_eq!(Context::read(&path).unwrap().access_token(), Ok(Some("pal1.other".to_owned())));
    }

    #[test]
    fn json_instead_of_a_path_is_not_printed() {
        let error = ContextFolder::resolve(context().to_json().as_ref()).unwrap_err();
        assert!(!error.to_string().contains("pal1.secret"), "{error}");
    }

    #[test]
    fn an_unusable_access_token_is_an_error() {
        for invalid in [
            Context { authority: None, ..context() },
            Context { token_file: Some("token".into()), ..context() },
            Context { token: Some("two\nlines".to_owned()), ..context() },
        ] {
            assert!(matches!(invalid.access_token(), Err(ContextError::Invalid(_))));
        }
    }
}
