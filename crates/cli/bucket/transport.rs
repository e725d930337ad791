//! Sends the HTTP requests of `object_store`, and repeats them after a temporary failure.
//!
//! The library's own transport, reqwest, would make the build much longer, and wouldn't find all names in a static program.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::header::{HOST, PROXY_AUTHORIZATION};
use http::uri::Scheme;
use http::{Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
    HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use palisade_host::{BoxedIo, Net, TcpNet, host_of};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

use super::BucketError;
use super::error::Refusal;
use crate::output::span;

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
    connect_timeout: Duration,
}

impl Transport {
    /// Trusts the authorities in this file, or else those of the system.
    #[allow(deprecated, reason = "the nodes use ring as well")]
    pub(super) fn new(authorities: Option<&Path>) -> Result<Self, BucketError> {
        let certificates = match authorities {
            None => rustls_native_certs::load_native_certs().certs,
            Some(file) => {
                CertificateDer::pem_file_iter(file).and_then(Iterator::collect).map_err(|error| {
                    BucketError::usage(format!(
                        "could not read the AWS_CA_BUNDLE {}: {error}",
                        file.display()
                    ))
                })?
            }
        };
        let mut roots = rustls::RootCertStore::empty();
        roots.add_parsable_certificates(certificates);
        let tls =
            rustls::ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
                .with_safe_default_protocol_versions()
                .map_err(BucketError::usage)?
                .with_root_certificates(roots)
                .with_no_client_auth();
        Ok(Self { tls: Arc::new(tls), connect_timeout: CONNECT_TIMEOUT })
    }

    /// Returns a response that is a success, or that reports a missing key or a false condition.
    pub(super) async fn send(&self, request: &HttpRequest) -> Result<Response<Bytes>, BucketError> {
        for pause in PAUSES_MS {
            match self.attempt(request).await {
                Err(error) if error.is_temporary() => sleep(Duration::from_millis(pause)).await,
                result => return result,
            }
        }
        self.attempt(request).await
    }

    async fn attempt(&self, request: &HttpRequest) -> Result<Response<Bytes>, BucketError> {
        let server = host_and_port(request.uri());
        let response = match timeout(REQUEST_TIMEOUT, self.exchange(request.clone())).await {
            Ok(result) => result.map_err(|error| describe(&*error).during(&server))?,
            Err(_) => {
                return Err(BucketError::temporary(format!(
                    "{server} didn't respond within {}",
                    span(REQUEST_TIMEOUT)
                )));
            }
        };
        match response.status() {
            status if status.is_success() => Ok(response),
            StatusCode::PRECONDITION_FAILED | StatusCode::NOT_MODIFIED => Ok(response.map(|_| Bytes::new())),
            StatusCode::NOT_FOUND if Refusal::read(response.body()).code != "NoSuchBucket" => {
                Ok(response.map(|_| Bytes::new()))
            }
            _ => Err(BucketError::of_response(&response)),
        }
    }

    /// Uses a new connection. A run sends few requests, and its job may take hours between them.
    async fn exchange(&self, mut request: HttpRequest) -> Result<Response<Bytes>, AnyError> {
        let uri = request.uri().clone();
        let proxy = Matcher::from_env().intercept(&uri);
        let connecting = timeout(self.connect_timeout, self.open(&uri, proxy.as_ref()));
        let stream = connecting
            .await
            .map_err(|_| format!("no connection within {}", span(self.connect_timeout)))??;
        request.headers_mut().insert(HOST, uri.authority().map_or("", |host| host.as_str()).parse()?);
        match proxy.filter(|_| !is_secure(&uri)) {
            Some(proxy) => authorize(&mut request, &proxy),
            None => *request.uri_mut() = uri.path_and_query().map_or("/", |path| path.as_str()).parse()?,
        }
        let (head, body) = send_on(stream, request).await?.into_parts();
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await?;
        Ok(Response::from_parts(head, body.to_bytes()))
    }

    async fn open(&self, uri: &Uri, proxy: Option<&Intercept>) -> Result<BoxedIo, AnyError> {
        let Some(proxy) = proxy else {
            return self.secure(TcpNet.connect(&host_and_port(uri)).await?, uri).await;
        };
        let through = async {
            let stream = self.secure(TcpNet.connect(&host_and_port(proxy.uri())).await?, proxy.uri()).await?;
            if is_secure(uri) { tunnel(stream, uri, proxy).await } else { Ok(stream) }
        };
        let stream =
            through.await.map_err(|error| format!("the proxy {}: {error}", host_and_port(proxy.uri())))?;
        self.secure(stream, uri).await
    }

    async fn secure(&self, stream: BoxedIo, uri: &Uri) -> Result<BoxedIo, AnyError> {
        if !is_secure(uri) {
            return Ok(stream);
        }
        let name = ServerName::try_from(host_of(&host_and_port(uri)).to_owned())?;
        Ok(Box::new(TlsConnector::from(self.tls.clone()).connect(name, stream).await?))
    }
}

async fn tunnel(stream: BoxedIo, uri: &Uri, proxy: &Intercept) -> Result<BoxedIo, AnyError> {
    let server = host_and_port(uri);
    let mut request = Request::connect(&server).header(HOST, &server).body(HttpRequestBody::empty())?;
    authorize(&mut request, proxy);
    let response = send_on(stream, request).await?;
    if !response.status().is_success() {
        return Err(format!("it responded with {}", response.status()).into());
    }
    Ok(Box::new(TokioIo::new(hyper::upgrade::on(response).await?)))
}

fn authorize(request: &mut HttpRequest, proxy: &Intercept) {
    request.headers_mut().extend(proxy.basic_auth().map(|value| (PROXY_AUTHORIZATION, value.clone())));
}

async fn send_on(stream: BoxedIo, request: HttpRequest) -> hyper::Result<Response<Incoming>> {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    // The task ends when the response has been read or dropped.
    tokio::spawn(connection.with_upgrades());
    sender.send_request(request).await
}

fn describe(error: &(dyn Error + 'static)) -> BucketError {
    let inner = error.downcast_ref::<std::io::Error>().and_then(|error| error.get_ref());
    match inner.and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(_)) => {
            BucketError::usage(format!("{error}; AWS_CA_BUNDLE names the authorities to trust"))
        }
        Some(rustls::Error::InvalidMessage(_)) => {
            BucketError::usage("it doesn't speak TLS; check AWS_ENDPOINT_URL")
        }
        _ if error.is::<http_body_util::LengthLimitError>() => {
            BucketError::usage("the response is too large for a pointer or a list")
        }
        _ => BucketError::temporary(error),
    }
}

fn is_secure(uri: &Uri) -> bool {
    uri.scheme() == Some(&Scheme::HTTPS)
}

fn host_and_port(uri: &Uri) -> String {
    let port = uri.port_u16().unwrap_or(if is_secure(uri) { 443 } else { 80 });
    format!("{}:{port}", uri.host().unwrap_or_default())
}

impl HttpConnector for Transport {
    /// The library asks for a short timeout for the metadata service, which most machines don't have.
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let asked = options.get_config_value(&ClientConfigKey::ConnectTimeout);
        let connect_timeout =
            asked.and_then(|text| crate::args::duration(&text).ok()).unwrap_or(CONNECT_TIMEOUT);
        Ok(HttpClient::new(Self { connect_timeout, ..self.clone() }))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        // After an error of this kind, the library doesn't repeat the request once more.
        let response =
            self.send(&request).await.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
        Ok(response.map(Into::into))
    }
}
