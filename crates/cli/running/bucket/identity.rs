//! Chooses where the keys come from, in the same order as the AWS CLI.
//!
//! The choice is made once. If that source fails later, the request fails, because the next source would be another identity.

use super::BucketError;
use super::instance::Instance;
use super::keys::Keys;
use super::process::Process;
use super::profile::{Part, Profile, Setting, expanded, variable};
use super::services::{Proof, Role, container_keys};
use super::transport::Transport;

/// Maximum length of a chain of roles. A circle of profiles reaches it.
const ROLES_MAX: usize = 10;
const KEY_ID: &str = "aws_access_key_id";

pub(super) enum Source {
    Variables,
    File(Part),
    Process(Process),
    Role(Box<Role>),
    /// Has the variable with the URL of the container's keys.
    Container(Setting),
    Instance(Instance),
}

impl Source {
    pub(super) fn choose(profile: &Profile, region: &str) -> Result<Self, BucketError> {
        if variable("AWS_ACCESS_KEY_ID").is_some() {
            return Keys::of_variables().map(|_| Self::Variables);
        }
        if let Some(source) = (Chain { selected: profile, region, depth: 0 }).follow(profile)? {
            return Ok(source);
        }
        if let Some(file) = boto_file()? {
            return Ok(Self::File(file));
        }
        container().map_or_else(|| Instance::find(profile).map(Self::Instance), Ok)
    }

    pub(super) async fn fetch(&self, transport: &Transport) -> Result<Keys, BucketError> {
        match self {
            Self::Variables => Keys::of_variables(),
            Self::File(part) => Keys::of_file(part),
            Self::Process(process) => process.run().await,
            Self::Role(role) => Box::pin(role.assume(transport)).await,
            Self::Container(_) => container_keys(transport).await,
            Self::Instance(instance) => instance.fetch(transport).await,
        }
    }

    /// Returns the setting or the place that the keys come from, for messages.
    pub(super) fn origin(&self) -> String {
        match self {
            Self::Variables => "AWS_ACCESS_KEY_ID".to_owned(),
            Self::File(part) => part.place(),
            Self::Process(process) => process.origin.clone(),
            Self::Role(role) => role.arn.origin.clone(),
            Self::Container(url) => url.origin.clone(),
            Self::Instance(_) => "the metadata service of the instance".to_owned(),
        }
    }
}

/// Follows a profile to the one that has the keys for its role.
#[derive(Clone, Copy)]
struct Chain<'a> {
    /// This profile has the settings of STS for the whole chain.
    selected: &'a Profile,
    region: &'a str,
    /// The number of roles that led here.
    depth: usize,
}

impl Chain<'_> {
    fn follow(self, profile: &Profile) -> Result<Option<Source>, BucketError> {
        // A profile can be its own source, so the keys of a source win over its role.
        let prefers_keys = self.depth > 0 && profile.get(KEY_ID).is_some();
        if let Some(arn) = profile.get("role_arn")
            && profile.get("web_identity_token_file").is_none()
            && !prefers_keys
        {
            return self.role(profile, arn).map(Some);
        }
        if let Some(role) = self.web_identity(profile)? {
            return Ok(Some(role));
        }
        let exported = |key: &str| Some(Source::Process(Process::export(&profile.name, profile.get(key)?)));
        let has_keys = |part: &&Part| part.get(KEY_ID).is_some();
        let in_file = |part: &Part| Source::File(part.clone());
        let early = exported("sso_role_name")
            .or_else(|| profile.credentials.iter().find(has_keys).map(in_file))
            .or_else(|| exported("login_session"));
        match (early, profile.get("credential_process")) {
            (Some(source), _) => Ok(Some(source)),
            (None, Some(command)) => Ok(Some(Source::Process(Process::parse(command)?))),
            (None, None) => {
                let in_config = profile.config.iter().find(has_keys).map(in_file);
                Ok(in_config.or_else(|| exported("sso_session")).or_else(|| exported("sso_start_url")))
            }
        }
    }

    fn role(self, profile: &Profile, arn: Setting) -> Result<Source, BucketError> {
        // Nobody can type a code during a job, but the AWS CLI keeps the keys of its last one.
        if let Some(device) = profile.get("mfa_serial") {
            return Ok(Source::Process(Process::export(&profile.name, device)));
        }
        let source = match (profile.get("source_profile"), profile.get("credential_source")) {
            _ if self.depth >= ROLES_MAX => return Err(arn.refuse("is part of a cycle of profiles")),
            (Some(name), None) => {
                let source = Self { depth: self.depth + 1, ..self }.follow(&Profile::named_by(&name)?)?;
                source.ok_or_else(|| name.refuse("names a profile without keys"))?
            }
            (None, Some(kind)) => self.credential_source(&kind)?,
            _ => return Err(arn.refuse("needs either source_profile or credential_source")),
        };
        let seconds = |text: Setting| text.value.parse().map_err(|_| text.refuse("must be a whole number"));
        let seconds = profile.get("duration_seconds").map(seconds).transpose()?;
        let proof =
            Proof::Keys { source, external_id: profile.get("external_id").map(|id| id.value), seconds };
        self.assumed(arn, profile.get("role_session_name"), proof)
    }

    fn credential_source(self, kind: &Setting) -> Result<Source, BucketError> {
        let source = if kind.is("Environment") {
            variable("AWS_ACCESS_KEY_ID").map(|_| Source::Variables)
        } else if kind.is("EcsContainer") {
            container()
        } else if kind.is("Ec2InstanceMetadata") {
            Some(Source::Instance(Instance::find(self.selected)?))
        } else {
            return Err(kind.refuse("must be Environment, EcsContainer or Ec2InstanceMetadata"));
        };
        source.ok_or_else(|| kind.refuse(format_args!("is {}, which has no keys here", kind.value)))
    }

    fn web_identity(self, profile: &Profile) -> Result<Option<Source>, BucketError> {
        let find = |key| if self.depth == 0 { profile.find_either(key) } else { profile.get(key) };
        let Some(file) = find("web_identity_token_file") else { return Ok(None) };
        let arn = find("role_arn").ok_or_else(|| file.refuse("needs AWS_ROLE_ARN or role_arn"))?;
        self.assumed(arn, find("role_session_name"), Proof::Token(file)).map(Some)
    }

    fn assumed(self, arn: Setting, session: Option<Setting>, proof: Proof) -> Result<Source, BucketError> {
        Ok(Source::Role(Box::new(Role::new(self.selected, self.region, arn, session, proof)?)))
    }
}

fn container() -> Option<Source> {
    let relative = variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
    relative.or_else(|| variable("AWS_CONTAINER_CREDENTIALS_FULL_URI")).map(Source::Container)
}

/// Looks at the files of the AWS CLI's predecessors, which it still reads.
fn boto_file() -> Result<Option<Part>, BucketError> {
    if let Some(file) = variable("AWS_CREDENTIAL_FILE") {
        return Err(file.refuse("isn't supported; move its keys to ~/.aws/credentials"));
    }
    let usual = || vec!["/etc/boto.cfg".into(), expanded("~/.boto")];
    for path in variable("BOTO_CONFIG").map_or_else(usual, |path| vec![path.path()]) {
        if let Some(part) = Part::read(&path, "Credentials")?.filter(|part| part.get(KEY_ID).is_some()) {
            return Ok(Some(part));
        }
    }
    Ok(None)
}
