//! Finds the endpoint, the region and the credentials of a bucket, in the same order as the AWS CLI.

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use url::Url;

use super::profile::{Profile, expanded, variable};
use super::transport::Transport;
use super::{Address, BucketError};
use crate::exit::Exit;

/// The variables that `object_store` understands as the AWS CLI does, and those for policies that demand encryption.
const PASSED_ON: [&str; 9] = [
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_ROLE_ARN",
    "AWS_ROLE_SESSION_NAME",
    "AWS_ENDPOINT_URL_STS",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    "AWS_SERVER_SIDE_ENCRYPTION",
    "AWS_SSE_KMS_KEY_ID",
];
pub(super) const NO_CREDENTIALS: &str =
    "found no AWS credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE";

/// An address, and the settings with which to reach it.
#[derive(Clone)]
pub(crate) struct Destination {
    pub(crate) address: Address,
    pub(super) region: String,
    /// `None` for AWS itself.
    endpoint: Option<String>,
    /// Knows where the credentials come from.
    pub(super) builder: AmazonS3Builder,
    pub(super) transport: Transport,
}

impl Destination {
    /// Reads the settings, but sends no request. Call it before the wait for the lock, so that the user sees a mistake at once.
    pub(crate) fn new(address: &Address) -> Result<Self, BucketError> {
        let profile = Profile::read()?;
        let find = |variables: &[&str], keys: &[&str]| {
            let in_profile = || keys.iter().find_map(|key| profile.get(key));
            variables.iter().find_map(|name| variable(name)).or_else(in_profile)
        };
        let region =
            find(&["AWS_REGION", "AWS_DEFAULT_REGION"], &["region"]).unwrap_or("us-east-1".to_owned());
        if !is_region(&region) {
            return Err(BucketError::usage(format!("{region:?} is no region; check AWS_REGION")));
        }
        let variables = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
        let endpoint = find(&variables, &["s3.endpoint_url", "endpoint_url"]);
        let authorities = find(&["AWS_CA_BUNDLE"], &["ca_bundle"]).map(|path| expanded(&path));
        Ok(Self {
            address: address.clone(),
            region,
            endpoint: endpoint.as_deref().map(checked_endpoint).transpose()?,
            builder: with_credentials(&profile)?,
            transport: Transport::new(authorities.as_deref())?,
        })
    }

    pub(super) fn endpoint(&self) -> String {
        let country = if self.region.starts_with("cn-") { ".cn" } else { "" };
        self.endpoint.clone().unwrap_or_else(|| format!("https://s3.{}.amazonaws.com{country}", self.region))
    }
}

/// A region becomes part of a host name and of a header.
pub(super) fn is_region(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_')
}

/// The error doesn't repeat the text, which may contain a password.
fn checked_endpoint(text: &str) -> Result<String, BucketError> {
    let is_plain = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && url.authority().find('@').is_none()
            && url.query().or(url.fragment()).is_none()
            && url.as_str().parse::<http::Uri>().is_ok()
    };
    match Url::parse(text).ok().filter(is_plain) {
        Some(url) => Ok(url.as_str().trim_end_matches('/').to_owned()),
        None => Err(BucketError::usage(
            "AWS_ENDPOINT_URL must look like https://HOST or http://HOST:PORT, without a password",
        )),
    }
}

fn with_credentials(profile: &Profile) -> Result<AmazonS3Builder, BucketError> {
    let mut builder = AmazonS3Builder::new();
    for name in PASSED_ON {
        if let (Ok(key), Some(value)) = (name.to_lowercase().parse::<AmazonS3ConfigKey>(), variable(name)) {
            builder = builder.with_config(key, value);
        }
    }
    if variable("AWS_ACCESS_KEY_ID").is_some() {
        return with_keys(builder, |name| variable(&name.to_uppercase()));
    }
    if variable("AWS_WEB_IDENTITY_TOKEN_FILE").and(variable("AWS_ROLE_ARN")).is_some() {
        return Ok(builder);
    }
    profile.ensure_direct()?;
    if profile.get("aws_access_key_id").is_some() {
        return with_keys(builder, |name| profile.get(name));
    }
    let container = variable("AWS_CONTAINER_CREDENTIALS_FULL_URI")
        .and(variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"));
    if container.or(variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")).is_some() {
        return Ok(builder);
    }
    if variable("AWS_EC2_METADATA_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        return Err(BucketError::new(Exit::DENIED, NO_CREDENTIALS));
    }
    Ok(match variable("AWS_EC2_METADATA_SERVICE_ENDPOINT") {
        Some(endpoint) => builder.with_metadata_endpoint(endpoint.trim_end_matches('/')),
        None => builder,
    })
}

fn with_keys(
    builder: AmazonS3Builder,
    get: impl Fn(&str) -> Option<String>,
) -> Result<AmazonS3Builder, BucketError> {
    let id = get("aws_access_key_id").unwrap_or_default();
    let secret = get("aws_secret_access_key")
        .ok_or_else(|| BucketError::usage("the AWS access key has no secret; set AWS_SECRET_ACCESS_KEY"))?;
    let token = get("aws_session_token");
    // Both go into headers.
    if token.iter().chain([&id]).any(|text| !text.bytes().all(|byte| byte.is_ascii_graphic())) {
        return Err(BucketError::usage(
            "the AWS access key or session token has a blank or another invalid character",
        ));
    }
    let builder = builder.with_access_key_id(id).with_secret_access_key(secret);
    Ok(match token {
        Some(token) => builder.with_token(token),
        None => builder,
    })
}
