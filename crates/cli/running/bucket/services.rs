//! Gets the keys of a role or of a container through the AWS SDK.
//!
//! The SDK sends its requests with our [`Transport`], so it has the same proxies, CA certificates, retries and name lookups as
//! the requests to the store.

use std::error::Error;

use aws_config::ecs::EcsCredentialsProvider;
use aws_config::provider_config::ProviderConfig;
use aws_sdk_sts::config::retry::RetryConfig;
use aws_sdk_sts::config::{BehaviorVersion, Region};
use aws_sdk_sts::{Client, Config};
use aws_smithy_runtime_api::client::http::{
    HttpConnector, HttpConnectorFuture, SharedHttpClient, SharedHttpConnector, http_client_fn,
};
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse};
use aws_smithy_runtime_api::client::result::ConnectorError;
use bytes::Bytes;
use http::StatusCode;

use super::BucketError;
use super::endpoint::Endpoint;
use super::identity::Source;
use super::keys::Keys;
use super::profile::{Profile, Setting};
use super::transport::Transport;
use crate::exit::Exit;

pub(super) struct Role {
    pub(super) arn: Setting,
    session: String,
    proof: Proof,
    endpoint: Endpoint,
    region: Region,
}

/// Why STS should issue the keys.
pub(super) enum Proof {
    /// This file has a web identity, such as that of a pod.
    Token(Setting),
    /// Other keys sign the request.
    Keys { source: Source, external_id: Option<String>, seconds: Option<i32> },
}

impl Role {
    pub(super) fn new(
        profile: &Profile,
        region: &str,
        arn: Setting,
        session: Option<Setting>,
        proof: Proof,
    ) -> Result<Self, BucketError> {
        // A policy may demand the name that the library object_store uses.
        let usual = if matches!(proof, Proof::Token(_)) { "WebIdentitySession" } else { "palisade" };
        let session = session.map_or_else(|| usual.to_owned(), |name| name.value);
        Ok(Self {
            arn,
            session,
            proof,
            endpoint: Endpoint::of_sts(profile)?,
            region: Region::new(region.to_owned()),
        })
    }

    pub(super) async fn assume(&self, transport: &Transport) -> Result<Keys, BucketError> {
        let config = self.config(transport);
        let issued = match &self.proof {
            Proof::Token(file) => {
                let request = Client::from_conf(config.build()).assume_role_with_web_identity();
                let request = request.role_arn(&self.arn.value).role_session_name(&self.session);
                request.web_identity_token(read_token(file)?).send().await.map_err(explain)?.credentials
            }
            Proof::Keys { source, external_id, seconds } => {
                let keys = source.fetch(transport).await.map_err(|error| error.during(source.origin()))?;
                let request =
                    Client::from_conf(config.credentials_provider(keys.for_sdk()).build()).assume_role();
                let request = request.role_arn(&self.arn.value).role_session_name(&self.session);
                let request = request.set_external_id(external_id.clone()).set_duration_seconds(*seconds);
                request.send().await.map_err(explain)?.credentials
            }
        };
        let issued = issued.ok_or_else(|| BucketError::usage("the response of STS has no keys"))?;
        let end = issued.expiration.try_into().ok();
        Keys::expiring(issued.access_key_id, issued.secret_access_key, Some(issued.session_token), end)
    }

    fn config(&self, transport: &Transport) -> aws_sdk_sts::config::Builder {
        let config = Config::builder()
            .behavior_version(BehaviorVersion::latest())
            .region(self.region.clone())
            .retry_config(RetryConfig::disabled())
            .http_client(http_client(transport.clone()));
        match &self.endpoint.custom {
            Some(url) => config.endpoint_url(&url.value),
            None => config.use_fips(self.endpoint.has_fips).use_dual_stack(self.endpoint.has_dual_stack),
        }
    }
}

pub(super) async fn container_keys(transport: &Transport) -> Result<Keys, BucketError> {
    // A proxy would see the token and the keys.
    let config = ProviderConfig::without_region().with_http_client(http_client(transport.without_proxy()));
    let provider = EcsCredentialsProvider::builder().configure(&config).build();
    let keys = provider.credentials().await.map_err(|error| match explain(error) {
        wrong if wrong.exit == Exit::USAGE => {
            wrong.advising("check the URL, and that the token doesn't end with a newline")
        }
        other => other,
    })?;
    let token = keys.session_token().map(str::to_owned);
    Keys::expiring(keys.access_key_id().to_owned(), keys.secret_access_key().to_owned(), token, keys.expiry())
}

/// Reads a token anew each time, because Kubernetes replaces it.
fn read_token(file: &Setting) -> Result<String, BucketError> {
    let text = palisade_host::input::read_text(&file.path());
    let text = text.map_err(|error| {
        file.refuse(format_args!("names {}, which could not be read: {error}", file.value))
    })?;
    Ok(text.trim().to_owned())
}

/// An error that doesn't come from the transport is caused by a wrong setting.
fn explain(error: impl Error + 'static) -> BucketError {
    let error = BucketError::within(&error);
    if error.exit == Exit::NO { BucketError::usage(error) } else { error }
}

fn http_client(transport: Transport) -> SharedHttpClient {
    http_client_fn(move |_, _| SharedHttpConnector::new(transport.clone()))
}

impl HttpConnector for Transport {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let transport = self.clone();
        HttpConnectorFuture::new(async move {
            let request = request.try_into_http1x().map_err(|error| ConnectorError::user(error.into()))?;
            let request = request.map(|body| Bytes::copy_from_slice(body.bytes().unwrap_or_default()).into());
            let body =
                transport.fetch(&request).await.map_err(|error| ConnectorError::other(error.into(), None))?;
            Ok(HttpResponse::new(StatusCode::OK.into(), body.into()))
        })
    }
}
