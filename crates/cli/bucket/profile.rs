//! Reads a profile from the files `~/.aws/config` and `~/.aws/credentials`.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;

use super::BucketError;

/// With these settings, a tool gets its credentials from another program or service.
const INDIRECT: [&str; 5] =
    ["role_arn", "credential_process", "sso_session", "sso_start_url", "login_session"];

/// The settings of a section. Those of a subsection have names such as `s3.endpoint_url`.
type Section = BTreeMap<String, String>;

pub(super) struct Profile {
    name: String,
    settings: Section,
}

impl Profile {
    pub(super) fn read() -> Result<Self, BucketError> {
        let named = variable("AWS_PROFILE").or_else(|| variable("AWS_DEFAULT_PROFILE"));
        let name = named.as_deref().unwrap_or("default");
        let config = read_file("AWS_CONFIG_FILE", "config")?;
        let credentials = read_file("AWS_SHARED_CREDENTIALS_FILE", "credentials")?;
        let sections = [
            section(&config, "default").filter(|_| name == "default"),
            section(&config, &format!("profile {name}")),
            section(&credentials, name),
        ];
        if named.is_some() && sections.iter().all(Option::is_none) {
            return Err(BucketError::usage(format!("there is no AWS profile {name:?}; check AWS_PROFILE")));
        }
        let mut settings: Section = sections.into_iter().flatten().flatten().collect();
        let services =
            settings.get("services").and_then(|name| section(&config, &format!("services {name}")));
        settings.extend(services.unwrap_or_default());
        Ok(Self { name: name.to_owned(), settings })
    }

    pub(super) fn get(&self, key: &str) -> Option<String> {
        self.settings.get(key).filter(|value| !value.is_empty()).cloned()
    }

    /// Fails if the job's tools would get credentials in a way that we don't have. Ours would belong to somebody else.
    pub(super) fn ensure_direct(&self) -> Result<(), BucketError> {
        let Some(key) = INDIRECT.iter().find(|key| self.get(key).is_some()) else { return Ok(()) };
        Err(BucketError::usage(format!(
            "the AWS profile {:?} uses {key}, which palisade can't follow; first run: eval \"$(aws configure export-credentials --format env)\"",
            self.name
        )))
    }
}

/// Returns a variable of the environment. An empty one counts as missing.
pub(super) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
}

/// Replaces a leading `~` by the home folder.
pub(super) fn expanded(path: &str) -> PathBuf {
    match path.strip_prefix("~/").zip(std::env::home_dir()) {
        Some((rest, home)) => home.join(rest),
        None => path.into(),
    }
}

/// A service user often has a home folder that is missing or belongs to root, so these files count as empty.
fn read_file(path_variable: &str, name: &str) -> Result<String, BucketError> {
    let path = expanded(&variable(path_variable).unwrap_or_else(|| format!("~/.aws/{name}")));
    match palisade_host::input::read_text(&path) {
        Ok(text) => Ok(text),
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::PermissionDenied
            ) =>
        {
            Ok(String::new())
        }
        Err(error) => Err(BucketError::usage(format!("could not read {}: {error}", path.display()))),
    }
}

fn section(text: &str, wanted: &str) -> Option<Section> {
    let header = |line: &str| {
        let (name, _) = line.trim().strip_prefix('[')?.split_once(']')?;
        Some(name.replace(['"', '\''], "").split_whitespace().collect::<Vec<_>>().join(" "))
    };
    let mut lines = text.lines().filter(|line| !line.trim_start().starts_with(['#', ';']));
    lines.find(|line| header(line).is_some_and(|name| name == wanted))?;
    let mut settings = Section::new();
    let mut parent: Option<(String, usize)> = None;
    for (key, value) in
        lines.take_while(|line| header(line).is_none()).filter_map(|line| line.split_once('='))
    {
        let indentation = key.len() - key.trim_start().len();
        let key = key.trim().to_lowercase();
        parent = parent.filter(|(_, outer)| indentation > *outer);
        match &parent {
            Some((parent, _)) => settings.insert(format!("{parent}.{key}"), value.trim().to_owned()),
            None => settings.insert(key.clone(), value.trim().to_owned()),
        };
        if parent.is_none() && value.trim().is_empty() {
            parent = Some((key, indentation));
        }
    }
    Some(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_section_has_its_own_settings_and_those_of_its_subsections() {
        let text = "[default]\nregion=a\n[profile  \"x\"] # mine\r\n; region = b\ns3 =\n  endpoint_url = c\nKey = d=\r\n[y]\nz=1";
        let settings: Vec<_> = section(text, "profile x").unwrap().into_iter().collect();
        let expected = [("key", "d="), ("s3", ""), ("s3.endpoint_url", "c")];
        assert_eq!(settings, expected.map(|(key, value)| (key.to_owned(), value.to_owned())));
        assert_eq!(section(text, "x"), None);
    }
}
