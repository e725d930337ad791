//! The keys that sign a request, and the forms in which variables, files and services have them.

use std::time::{Duration, SystemTime};

use aws_sdk_sts::config::Credentials;
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::HttpRequest;
use serde::Deserialize;

use super::BucketError;
use super::profile::{Part, Setting, variable};

/// Keys are replaced this long before their end, or after half of their time if that is later.
const RENEW_BEFORE: Duration = Duration::from_secs(5 * 60);

pub(super) struct Keys {
    credential: AwsCredential,
    /// Until then, the source needn't be asked again. `None` means that it is asked for each request.
    kept_until: Option<SystemTime>,
}

/// The keys in the response of a service or a process.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Issued {
    access_key_id: String,
    secret_access_key: String,
    session_token: Option<String>,
    /// The metadata service has this name for the session token.
    token: Option<String>,
    expiration: Option<String>,
}

impl Keys {
    fn new(key_id: String, secret_key: String, token: Option<String>) -> Result<Self, BucketError> {
        // Both go into headers.
        if token.iter().chain([&key_id]).any(|text| !text.bytes().all(|byte| byte.is_ascii_graphic())) {
            return Err(BucketError::usage(
                "the AWS access key or session token has a blank or another invalid character",
            ));
        }
        Ok(Self { credential: AwsCredential { key_id, secret_key, token }, kept_until: None })
    }

    pub(super) fn of_variables() -> Result<Self, BucketError> {
        let no_secret = "the AWS access key has no secret; set AWS_SECRET_ACCESS_KEY";
        Self::of_settings(|key| variable(&key.to_uppercase()), no_secret)
    }

    /// Reads the section of a file anew, because an agent may replace its keys at any time.
    pub(super) fn of_file(part: &Part) -> Result<Self, BucketError> {
        let part = part.read_again()?;
        Self::of_settings(
            |key| part.as_ref()?.get(key),
            "it needs both aws_access_key_id and aws_secret_access_key",
        )
    }

    fn of_settings(get: impl Fn(&str) -> Option<Setting>, if_missing: &str) -> Result<Self, BucketError> {
        let required =
            |key| get(key).map(|setting| setting.value).ok_or_else(|| BucketError::usage(if_missing));
        let token = get("aws_session_token").or_else(|| get("aws_security_token"));
        Self::new(
            required("aws_access_key_id")?,
            required("aws_secret_access_key")?,
            token.map(|token| token.value),
        )
    }

    /// The error doesn't repeat the text, which has secrets.
    pub(super) fn of_json(text: &[u8]) -> Result<Self, BucketError> {
        let foreign = |_| BucketError::usage("the result isn't JSON with AccessKeyId and SecretAccessKey");
        let issued: Issued = serde_json::from_slice(text).map_err(foreign)?;
        let end = issued.expiration.and_then(|text| text.parse::<jiff::Timestamp>().ok());
        let token = issued.session_token.or(issued.token);
        Self::expiring(
            issued.access_key_id,
            issued.secret_access_key,
            token,
            end.and_then(|end| end.try_into().ok()),
        )
    }

    pub(super) fn expiring(
        key_id: String,
        secret_key: String,
        token: Option<String>,
        end: Option<SystemTime>,
    ) -> Result<Self, BucketError> {
        let now = SystemTime::now();
        let left = end.map_or(2 * RENEW_BEFORE, |end| end.duration_since(now).unwrap_or_default());
        let keys = Self::new(key_id, secret_key, token.filter(|token| !token.is_empty()))?;
        Ok(Self { kept_until: Some(now + (left - RENEW_BEFORE.min(left / 2))), ..keys })
    }

    pub(super) fn for_sdk(self) -> Credentials {
        let AwsCredential { key_id, secret_key, token } = self.credential;
        Credentials::new(key_id, secret_key, token, None, "palisade")
    }

    pub(super) fn is_fresh(&self) -> bool {
        self.kept_until.is_some_and(|until| SystemTime::now() < until)
    }

    pub(super) fn equals(&self, other: &Self) -> bool {
        self.credential == other.credential
    }

    pub(super) fn sign(&self, request: &mut HttpRequest, region: &str) -> Result<(), BucketError> {
        AwsAuthorizer::new(&self.credential, "s3", region)
            .try_authorize(request, None)
            .map_err(BucketError::usage)
    }
}
