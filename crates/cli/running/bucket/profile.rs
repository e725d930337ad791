//! Looks up the settings of the AWS CLI in the environment and in a profile, and remembers where each one came from.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::BucketError;
use super::ini::{self, Section};

#[derive(Clone)]
pub(super) struct Setting {
    pub(super) value: String,
    /// The variable, or the key and its file, for messages.
    pub(super) origin: String,
}

impl Setting {
    pub(super) fn is(&self, word: &str) -> bool {
        self.value.eq_ignore_ascii_case(word)
    }

    pub(super) fn path(&self) -> PathBuf {
        expanded(&self.value)
    }

    pub(super) fn refuse(&self, reason: impl std::fmt::Display) -> BucketError {
        BucketError::usage(format!("{} {reason}", self.origin))
    }
}

/// One section of a file.
#[derive(Clone)]
pub(super) struct Part {
    path: PathBuf,
    header: String,
    settings: Section,
}

impl Part {
    pub(super) fn read(path: &Path, header: &str) -> Result<Option<Self>, BucketError> {
        let settings = ini::section(&read_file(path)?, header);
        Ok(settings.map(|settings| Self { path: path.into(), header: header.to_owned(), settings }))
    }

    pub(super) fn read_again(&self) -> Result<Option<Self>, BucketError> {
        Self::read(&self.path, &self.header)
    }

    pub(super) fn get(&self, key: &str) -> Option<Setting> {
        let value = self.settings.get(key).filter(|value| !value.is_empty())?.clone();
        Some(Setting { value, origin: format!("{key} in {}", self.place()) })
    }

    pub(super) fn place(&self) -> String {
        format!("[{}] of {}", self.header, self.path.display())
    }
}

pub(super) struct Profile {
    pub(super) name: String,
    /// Its section in `~/.aws/credentials`, whose settings win.
    pub(super) credentials: Option<Part>,
    /// Its sections in `~/.aws/config`. The default profile can have two.
    pub(super) config: Vec<Part>,
    services: Option<Part>,
}

impl Profile {
    /// Reads the profile that the environment selects.
    pub(super) fn selected() -> Result<Self, BucketError> {
        match variable("AWS_PROFILE").or_else(|| variable("AWS_DEFAULT_PROFILE")) {
            Some(name) => Self::named_by(&name),
            None => Self::read("default"),
        }
    }

    pub(super) fn named_by(name: &Setting) -> Result<Self, BucketError> {
        let profile = Self::read(&name.value)?;
        if profile.parts().next().is_none() {
            let text = format!("there is no AWS profile {:?}; check {}", name.value, name.origin);
            return Err(BucketError::usage(text));
        }
        Ok(profile)
    }

    fn read(name: &str) -> Result<Self, BucketError> {
        let file = file("AWS_CONFIG_FILE", "~/.aws/config");
        let mut config = Vec::from_iter(Part::read(&file, &format!("profile {name}"))?);
        if name == "default" {
            config.extend(Part::read(&file, name)?);
        }
        let credentials = Part::read(&self::file("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials"), name)?;
        let mut profile = Self { name: name.to_owned(), credentials, config, services: None };
        if let Some(services) = profile.get("services") {
            profile.services = Part::read(&file, &format!("services {}", services.value))?;
        }
        Ok(profile)
    }

    fn parts(&self) -> impl Iterator<Item = &Part> {
        self.credentials.iter().chain(&self.config)
    }

    pub(super) fn get(&self, key: &str) -> Option<Setting> {
        self.services.iter().chain(self.parts()).find_map(|part| part.get(key))
    }

    /// Returns a variable, or else the profile's setting.
    pub(super) fn find(&self, name: &str, key: &str) -> Option<Setting> {
        variable(name).or_else(|| self.get(key))
    }

    /// Returns the variable `AWS_KEY`, or else the profile's `key`.
    pub(super) fn find_either(&self, key: &str) -> Option<Setting> {
        self.find(&format!("AWS_{}", key.to_uppercase()), key)
    }

    pub(super) fn is_on(&self, key: &str) -> bool {
        self.find_either(key).is_some_and(|setting| setting.is("true"))
    }

    /// Fails if the profile names a section of services that is missing. Otherwise the requests would go to another host.
    pub(super) fn ensure_services(&self) -> Result<(), BucketError> {
        match self.get("services").filter(|_| self.services.is_none()) {
            Some(name) => {
                Err(name.refuse(format_args!("names the missing section [services {}]", name.value)))
            }
            None => Ok(()),
        }
    }
}

/// Returns a variable of the environment. An empty one counts as missing.
pub(super) fn variable(name: &str) -> Option<Setting> {
    let value = std::env::var_os(name)?.to_string_lossy().trim().to_owned();
    (!value.is_empty()).then(|| Setting { value, origin: name.to_owned() })
}

fn file(name: &str, default: &str) -> PathBuf {
    variable(name).map_or_else(|| expanded(default), |path| path.path())
}

/// Replaces a leading `~` by the home folder, and `$NAME` or `${NAME}` by a variable that is set.
pub(super) fn expanded(path: &str) -> PathBuf {
    let mut pieces = path.split('$');
    let start = pieces.next().unwrap_or_default().to_owned();
    let path = pieces.fold(start, |path, piece| path + &with_variable(piece));
    match path.strip_prefix("~/").zip(std::env::home_dir()) {
        Some((rest, home)) => home.join(rest),
        None => path.into(),
    }
}

/// Expands the text after a `$`.
fn with_variable(text: &str) -> String {
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len());
    let braced = text.strip_prefix('{').and_then(|rest| rest.split_once('}'));
    let (name, rest) = braced.unwrap_or(text.split_at(end));
    std::env::var(name).map_or_else(|_| format!("${text}"), |value| value + rest)
}

/// A service user often has a home folder that is missing or belongs to root, so these files count as empty.
fn read_file(path: &Path) -> Result<String, BucketError> {
    use ErrorKind::{NotADirectory, NotFound, PermissionDenied};
    match palisade_host::input::read_text(path) {
        Ok(text) => Ok(text),
        Err(error) if matches!(error.kind(), NotFound | NotADirectory | PermissionDenied) => {
            Ok(String::new())
        }
        Err(error) => Err(BucketError::usage(format!("could not read {}: {error}", path.display()))),
    }
}
