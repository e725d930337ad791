//! Gets the keys of a role from STS.

use bytes::Bytes;
use http::Request;
use http::header::CONTENT_TYPE;
use serde::Deserialize;
use url::form_urlencoded::Serializer;

use super::BucketError;
use super::endpoint::Endpoint;
use super::identity::Source;
use super::keys::{Issued, Keys};
use super::metadata::read_token;
use super::profile::{Profile, Setting};
use super::transport::Transport;

pub(super) struct Role {
    pub(super) arn: Setting,
    session: String,
    proof: Proof,
    url: String,
    region: String,
}

/// Why STS should issue the keys.
pub(super) enum Proof {
    /// This file has a web identity, such as that of a pod.
    Token(Setting),
    /// Other keys sign the request, which has these further parameters.
    Keys { source: Source, options: Vec<(&'static str, String)> },
}

#[derive(Deserialize)]
struct Response {
    #[serde(rename = "AssumeRoleResult", alias = "AssumeRoleWithWebIdentityResult")]
    result: Assumed,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Assumed {
    credentials: Issued,
}

impl Role {
    pub(super) fn new(
        profile: &Profile,
        region: &str,
        arn: Setting,
        session: Option<Setting>,
        proof: Proof,
    ) -> Result<Self, BucketError> {
        let (url, region) = Endpoint::of_sts(profile)?.url_of_sts(region);
        // A policy may demand the name with which the library object_store has always asked.
        let usual = if matches!(proof, Proof::Token(_)) { "WebIdentitySession" } else { "palisade" };
        let session = session.map_or_else(|| usual.to_owned(), |name| name.value);
        Ok(Self { arn, session, proof, url, region: region.to_owned() })
    }

    pub(super) async fn assume(&self, transport: &Transport) -> Result<Keys, BucketError> {
        let request = Request::post(&self.url).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let mut request = request.body(Bytes::from(self.form()?).into()).map_err(BucketError::usage)?;
        if let Proof::Keys { source, .. } = &self.proof {
            let keys = source.fetch(transport).await.map_err(|error| error.during(source.origin()))?;
            keys.sign(&mut request, "sts", &self.region)?;
        }
        let body = transport.fetch(&request).await.map_err(|error| error.during(&self.url))?;
        let foreign = |_| BucketError::usage(format!("the response of {} doesn't come from STS", self.url));
        let response: Response = quick_xml::de::from_str(&String::from_utf8_lossy(&body)).map_err(foreign)?;
        Keys::of_issued(response.result.credentials)
    }

    fn form(&self) -> Result<String, BucketError> {
        let mut form = Serializer::new(String::new());
        match &self.proof {
            Proof::Token(file) => form
                .append_pair("Action", "AssumeRoleWithWebIdentity")
                .append_pair("WebIdentityToken", &read_token(file)?),
            Proof::Keys { options, .. } => form.append_pair("Action", "AssumeRole").extend_pairs(options),
        };
        form.append_pair("Version", "2011-06-15").append_pair("RoleArn", &self.arn.value);
        Ok(form.append_pair("RoleSessionName", &self.session).finish())
    }
}
