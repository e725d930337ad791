//! Sends HTTP requests to a store, and to the services that issue its keys.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use std::{io, iter};

use bytes::Bytes;
use http::uri::Scheme;
use http::{Response, StatusCode, Uri};
use http_body_util::{BodyExt, Limited};
use hyper_util::client::proxy::matcher::Intercept;
use object_store::client::{HttpClient, HttpRequest};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Client, Proxy, redirect};
use rustls::CertificateError;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tokio::time::{sleep, timeout};

use super::error::{Refusal, Suspect};
use super::profile::Setting;
use super::{BucketError, proxy};
use crate::output::span;
use crate::running::certificates::{Check, Verifier, provider};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The pauses between the attempts of a request. All our requests can be sent twice.
const PAUSES_MS: [u64; 4] = [100, 300, 1_000, 3_000];
/// A page of 1,000 keys needs at most a quarter of this.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

type AnyError = Box<dyn Error + Send + Sync>;

#[derive(Clone, Debug)]
pub(super) struct Transport {
    tls: Arc<rustls::ClientConfig>,
    /// The setting that names the trusted authorities. `None` for those of the system.
    bundle_origin: Option<String>,
    connect_timeout: Duration,
    uses_proxy: bool,
}

/// Repeats a request after a temporary failure.
pub(super) async fn repeated<T, Attempt: Future<Output = Result<T, BucketError>>>(
    attempt: impl Fn() -> Attempt,
) -> Result<T, BucketError> {
    for pause in PAUSES_MS {
        match attempt().await {
            Err(error) if error.is_temporary() => sleep(Duration::from_millis(pause)).await,
            result => return result,
        }
    }
    attempt().await
}

impl Transport {
    /// Trusts only the authorities in the file `bundle`. Without one, it trusts those of the system, and those in `further`.
    pub(super) fn new(bundle: Option<Setting>, further: Option<Setting>) -> Result<Self, BucketError> {
        let verifier = match &bundle {
            Some(file) => Verifier::new(Check::Name, read_certificates(file)?),
            // Other programs use this file too, so a mistake in it must not stop a job that doesn't need it.
            None => {
                Verifier::new(Check::Name, further.iter().flat_map(read_certificates).flatten().collect())
                    .with_public(rustls_native_certs::load_native_certs().certs)
            }
        };
        let tls = rustls::ClientConfig::builder_with_provider(Arc::new(provider()))
            .with_safe_default_protocol_versions()
            .map_err(BucketError::usage)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth();
        let bundle_origin = bundle.map(|file| file.origin);
        Ok(Self { tls: Arc::new(tls), bundle_origin, connect_timeout: CONNECT_TIMEOUT, uses_proxy: true })
    }

    pub(super) fn without_proxy(&self) -> Self {
        Self { uses_proxy: false, ..self.clone() }
    }

    pub(super) fn with_connect_timeout(&self, connect_timeout: Duration) -> Self {
        Self { connect_timeout, ..self.clone() }
    }

    /// Sends a request to a service that issues keys, and returns the body of a successful response.
    pub(super) async fn fetch(&self, request: &HttpRequest) -> Result<Bytes, BucketError> {
        let attempt = || async {
            match self.exchange_in_time(request).await? {
                response if response.status().is_success() => Ok(response.into_body()),
                response => Err(BucketError::of_service(&response).during(host_and_port(request.uri()))),
            }
        };
        repeated(attempt).await
    }

    /// Sends a request to the store once. Returns a response that is a success, or that reports a missing key or a false condition.
    pub(super) async fn attempt(&self, request: &HttpRequest) -> Result<Response<Bytes>, BucketError> {
        let response = self.exchange_in_time(request).await?;
        match response.status() {
            status if status.is_success() => Ok(response),
            StatusCode::PRECONDITION_FAILED | StatusCode::NOT_MODIFIED => Ok(response.map(|_| Bytes::new())),
            StatusCode::NOT_FOUND if Refusal::read(response.body()).code != "NoSuchBucket" => {
                Ok(response.map(|_| Bytes::new()))
            }
            _ => Err(BucketError::of_response(&response)),
        }
    }

    async fn exchange_in_time(&self, request: &HttpRequest) -> Result<Response<Bytes>, BucketError> {
        let server = host_and_port(request.uri());
        let proxy = if self.uses_proxy { proxy::for_url(request.uri(), &server)? } else { None };
        let server = match &proxy {
            Some(proxy) => format!("{server} through the proxy {}", host_and_port(proxy.uri())),
            None => server,
        };
        match timeout(REQUEST_TIMEOUT, self.exchange(request.clone(), proxy)).await {
            Ok(result) => result.map_err(|error| self.describe(root_cause(&*error)).during(&server)),
            Err(_) => Err(BucketError::temporary(format!(
                "{server} didn't respond within {}",
                span(REQUEST_TIMEOUT)
            ))),
        }
    }

    fn describe(&self, error: &(dyn Error + 'static)) -> BucketError {
        match error.downcast_ref() {
            Some(rustls::Error::InvalidCertificate(flaw)) => {
                let setting = self.bundle_origin.as_deref().unwrap_or("AWS_CA_BUNDLE");
                let error = if is_own_authority(flaw) {
                    "it has an unknown self-signed certificate".to_owned()
                } else {
                    error.to_string()
                };
                BucketError::usage(format!("{error}; {setting} names the CA certificates to trust"))
            }
            Some(rustls::Error::InvalidMessage(_)) => {
                BucketError::usage("it doesn't speak TLS").suspecting(Suspect::Endpoint)
            }
            _ if error.is::<http_body_util::LengthLimitError>() => {
                BucketError::usage("the response is too large for a pointer or a list")
            }
            _ => BucketError::temporary(error).suspecting(Suspect::Endpoint),
        }
    }

    /// Uses a new connection. A run sends few requests, and its job may take hours between them.
    async fn exchange(
        &self,
        request: HttpRequest,
        proxy: Option<Intercept>,
    ) -> Result<Response<Bytes>, AnyError> {
        let (head, body) = HttpClient::new(self.client(proxy)?).execute(request).await?.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await?;
        Ok(Response::from_parts(head, body.to_bytes()))
    }

    /// Builds the client of `object_store` directly, because `ClientOptions` can't accept a self-signed certificate.
    fn client(&self, proxy: Option<Intercept>) -> reqwest::Result<Client> {
        let builder = Client::builder()
            .tls_backend_preconfigured(rustls::ClientConfig::clone(&self.tls))
            .dns_resolver(Names)
            .connect_timeout(self.connect_timeout)
            .redirect(redirect::Policy::none());
        let Some(intercept) = proxy else { return builder.no_proxy().build() };
        let proxy = Proxy::all(intercept.uri().to_string())?;
        builder
            .proxy(intercept.basic_auth().cloned().into_iter().fold(proxy, Proxy::custom_http_auth))
            .build()
    }
}

/// Also finds the hosts that a static program can't look up itself.
struct Names;

impl Resolve for Names {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let addresses = palisade_host::names::resolve(&format!("{}:0", name.as_str())).await?;
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}

/// Returns the last cause, since the others only say that a request has failed.
fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    let causes = iter::successors(Some(error), |&error| match error.downcast_ref::<io::Error>() {
        // Its `source` would skip the error that it wraps.
        Some(wrapper) => wrapper.get_ref().map(|inner| inner as _),
        None => error.source(),
    });
    causes.last().unwrap_or(error)
}

fn read_certificates(file: &Setting) -> Result<Vec<CertificateDer<'static>>, BucketError> {
    let certificates = CertificateDer::pem_file_iter(file.path()).and_then(Iterator::collect);
    certificates
        .map_err(|error| file.refuse(format_args!("names {}, which could not be read: {error}", file.value)))
}

fn is_own_authority(flaw: &CertificateError) -> bool {
    let CertificateError::Other(other) = flaw else { return false };
    matches!(other.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
}

fn host_and_port(uri: &Uri) -> String {
    let port = uri.port_u16().unwrap_or(if uri.scheme() == Some(&Scheme::HTTPS) { 443 } else { 80 });
    format!("{}:{port}", uri.host().unwrap_or_default())
}
