//! Reads all settings with which to reach a bucket.

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};

use super::connection::Connection;
use super::endpoint::Endpoint;
use super::identity::Source;
use super::profile::{Profile, variable};
use super::transport::Transport;
use super::{Address, BucketError};

/// The kinds of encryption that `AWS_SERVER_SIDE_ENCRYPTION` can ask for.
const ENCRYPTIONS: [&str; 3] = ["AES256", "aws:kms", "aws:kms:dsse"];

/// An address, and the settings with which to reach it.
#[derive(Clone)]
pub(crate) struct Destination {
    pub(crate) address: Address,
    endpoint: Endpoint,
    /// Knows which encryption to ask for.
    pub(super) builder: AmazonS3Builder,
    pub(super) connection: Connection,
}

impl Destination {
    /// Reads the settings, but sends no request. Call it before the wait for the lock, so that the user sees a mistake at once.
    pub(crate) fn new(address: &Address) -> Result<Self, BucketError> {
        let profile = Profile::selected()?;
        let region = match variable("AWS_REGION").or_else(|| profile.find("AWS_DEFAULT_REGION", "region")) {
            Some(region) if is_region(&region.value) => region.value,
            Some(region) => {
                return Err(BucketError::usage(format!(
                    "{:?} is no region; check {}",
                    region.value, region.origin
                )));
            }
            None => "us-east-1".to_owned(),
        };
        let endpoint = Endpoint::of_s3(&profile, &address.bucket)?;
        let transport = Transport::new(profile.find_either("ca_bundle"), variable("REQUESTS_CA_BUNDLE"))?;
        let source = Source::choose(&profile, &region)?;
        let origin = endpoint.custom.as_ref().map(|url| url.origin.clone());
        let connection = Connection::new(region, origin, transport, source);
        Ok(Self { address: address.clone(), endpoint, builder: with_encryption()?, connection })
    }

    /// Returns the URL that the keys of the bucket follow, after a slash.
    pub(super) fn url(&self) -> String {
        self.endpoint.url_of_bucket(&self.address.bucket, &self.connection.region)
    }
}

/// A region becomes part of a host name and of a header.
pub(super) fn is_region(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_')
}

/// The AWS CLI has only options for this, so these variables are those of `object_store`.
fn with_encryption() -> Result<AmazonS3Builder, BucketError> {
    let (kind, key) = (variable("AWS_SERVER_SIDE_ENCRYPTION"), variable("AWS_SSE_KMS_KEY_ID"));
    if let Some(kind) = kind.as_ref().filter(|kind| !ENCRYPTIONS.contains(&kind.value.as_str())) {
        return Err(kind.refuse("must be AES256, aws:kms or aws:kms:dsse"));
    }
    if let Some(key) = key.as_ref().filter(|_| kind.is_none()) {
        return Err(key.refuse("needs AWS_SERVER_SIDE_ENCRYPTION=aws:kms"));
    }
    kind.into_iter().chain(key).try_fold(AmazonS3Builder::new(), |builder, setting| {
        let name: AmazonS3ConfigKey = setting.origin.to_lowercase().parse().map_err(BucketError::usage)?;
        Ok(builder.with_config(name, setting.value))
    })
}
