//! Gets the keys of an instance from its metadata service.
//!
//! The AWS SDK can't ask without a token, as the AWS CLI does in a container on the instance.

use std::time::Duration;

use http::{Method, Request};
use object_store::client::{HttpRequest, HttpRequestBody};
use tokio::time::timeout;

use super::BucketError;
use super::endpoint::checked;
use super::keys::Keys;
use super::profile::{Profile, variable};
use super::transport::Transport;
use crate::exit::Exit;

const NO_CREDENTIALS: &str =
    "found no AWS credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE";
/// Most machines have no metadata service, and shouldn't wait for it.
const INSTANCE_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The response with the token travels only one hop by default, so it never reaches a container on the instance.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct Instance {
    url: String,
    /// The service may be asked without a token, if it issues none.
    allows_version_1: bool,
}

impl Instance {
    pub(super) fn find(profile: &Profile) -> Result<Self, BucketError> {
        if variable("AWS_EC2_METADATA_DISABLED").is_some_and(|setting| setting.is("true")) {
            return Err(BucketError::new(Exit::DENIED, NO_CREDENTIALS));
        }
        let mode = profile.find_either("ec2_metadata_service_endpoint_mode");
        let url = match profile.find_either("ec2_metadata_service_endpoint") {
            Some(url) => checked(url)?.value,
            None if mode.is_some_and(|mode| mode.is("ipv6")) => "http://[fd00:ec2::254]".to_owned(),
            None => "http://169.254.169.254".to_owned(),
        };
        Ok(Self { url, allows_version_1: !profile.is_on("ec2_metadata_v1_disabled") })
    }

    pub(super) async fn fetch(&self, transport: &Transport) -> Result<Keys, BucketError> {
        let transport = transport.with_connect_timeout(INSTANCE_CONNECT_TIMEOUT);
        self.ask(&transport).await.map_err(|error| error.advising(NO_CREDENTIALS))
    }

    async fn ask(&self, transport: &Transport) -> Result<Keys, BucketError> {
        let text = async |method, path: &str, header: Option<(&str, &str)>| {
            let body =
                transport.fetch(&request(method, &format!("{}/latest/{path}", self.url), header)?).await?;
            Ok::<_, BucketError>(String::from_utf8_lossy(&body).trim().to_owned())
        };
        let asking = text(Method::PUT, "api/token", Some(("x-aws-ec2-metadata-token-ttl-seconds", "600")));
        let token = match self.allows_version_1 {
            true => timeout(TOKEN_TIMEOUT, asking).await.ok().and_then(Result::ok),
            false => Some(asking.await?),
        };
        let header = token.as_deref().map(|token| ("x-aws-ec2-metadata-token", token));
        let folder = "meta-data/iam/security-credentials/";
        let role = text(Method::GET, folder, header).await?;
        Keys::of_json(text(Method::GET, &format!("{folder}{role}"), header).await?.as_bytes())
    }
}

fn request(method: Method, url: &str, header: Option<(&str, &str)>) -> Result<HttpRequest, BucketError> {
    let request = Request::builder().method(method).uri(url);
    let request = header.into_iter().fold(request, |request, (name, value)| request.header(name, value));
    request.body(HttpRequestBody::empty()).map_err(BucketError::usage)
}
