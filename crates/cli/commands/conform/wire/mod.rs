//! Sends the requests of `palisade conform` to the service under test, over HTTP/1.1 or gRPC.
//!
//! `Service::send` takes a `Call` and returns a `Response`. These types cover both protocols, so each scenario works with either.

mod body;
mod grpc;
mod http;
mod message;

use std::fmt;
use std::time::Duration;

use ::http::uri::PathAndQuery;
use ::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri};
use palisade_fence::service::SEQUENCER_HEADER;
use palisade_host::{Net, TcpNet};
use tokio::time::timeout;
use tonic::Code;

pub(super) use self::body::Pause;

/// Maximum size of a response.
const RESPONSE_BYTES_MAX: usize = 8 << 20;

/// The protocol of the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Http,
    Grpc,
}

/// A kind of request: `POST /orders` or `orders.v1.Orders/Append`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Call {
    Http { method: Method, path: String },
    Grpc(PathAndQuery),
}

impl Call {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let Some((method, path)) = text.trim().split_once(' ') else { return Self::grpc(text.trim()) };
        let method =
            method.to_uppercase().parse().map_err(|_| format!("{method:?} is not an HTTP method"))?;
        Self::http(method, path.trim())
    }

    /// Parses the argument of `--read`, in which the HTTP method is optional.
    pub(super) fn read(text: &str) -> Result<Self, String> {
        if text.starts_with('/') { Self::http(Method::GET, text) } else { Self::parse(text) }
    }

    fn http(method: Method, path: &str) -> Result<Self, String> {
        if !path.starts_with('/') || path.parse::<Uri>().is_err() {
            return Err(format!("{path:?} is not a path: it must start with a slash and be URL-encoded"));
        }
        Ok(Self::Http { method, path: path.to_owned() })
    }

    fn grpc(text: &str) -> Result<Self, String> {
        let is_identifier = |word: &str| {
            let fits = |c: char| c.is_ascii_alphanumeric() || "._".contains(c);
            !word.is_empty() && word.chars().all(fits)
        };
        let is_valid = text
            .split_once('/')
            .is_some_and(|(service, method)| is_identifier(service) && is_identifier(method));
        is_valid.then(|| format!("/{text}").parse().ok()).flatten().map(Self::Grpc).ok_or_else(|| {
            format!("expected METHOD PATH, such as POST /orders, or package.Service/Method, but got {text:?}")
        })
    }

    pub(super) fn protocol(&self) -> Protocol {
        match self {
            Self::Http { .. } => Protocol::Http,
            Self::Grpc(_) => Protocol::Grpc,
        }
    }
}

/// Parses the argument of `--header`.
pub(super) fn header(text: &str) -> Result<(HeaderName, HeaderValue), String> {
    let (name, value) = text.split_once(':').ok_or("expected NAME: VALUE")?;
    let name: HeaderName = name.trim().parse().map_err(|_| format!("{name:?} is not a valid header name"))?;
    let value = value.trim().parse().map_err(|_| format!("the value of {name} has invalid characters"))?;
    Ok((name, value))
}

/// The URL of the service: `http://host:port`, optionally with a path, or `grpc://host:port`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Url {
    pub(super) protocol: Protocol,
    /// Host and port as in the URL, for the `Host` header.
    host: HeaderValue,
    /// Host and port to connect to.
    address: String,
    /// The path of the URL, without a slash at its end. The path of each request is appended to it.
    prefix: String,
}

impl Url {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let uri: Uri = text.parse().map_err(|error| format!("{error}"))?;
        let protocol = match uri.scheme_str() {
            Some("http") => Protocol::Http,
            Some("grpc") => Protocol::Grpc,
            Some(_) | None => {
                return Err(
                    "the URL must start with http:// or grpc://. If a proxy adds TLS, use the address of the service behind it"
                        .to_owned(),
                );
            }
        };
        let authority = uri.authority().ok_or("the URL has no host")?;
        if uri.query().is_some() {
            return Err("the URL must not have a query. Put it into --write, --claim and --read".to_owned());
        }
        let prefix = uri.path().trim_end_matches('/').to_owned();
        let address = match (protocol, authority.port_u16()) {
            (_, Some(_)) => authority.as_str().to_owned(),
            (Protocol::Http, None) => format!("{authority}:80"),
            (Protocol::Grpc, None) => {
                return Err("the URL has no port. The format is grpc://host:port".to_owned());
            }
        };
        if protocol == Protocol::Grpc && !prefix.is_empty() {
            return Err(
                "the URL of a gRPC service must not have a path. The format is grpc://host:port".to_owned()
            );
        }
        let host = authority.as_str().parse().map_err(|_| "the URL has an invalid host".to_owned())?;
        Ok(Self { protocol, host, address, prefix })
    }
}

/// The status of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    Http(StatusCode),
    Grpc(Code),
}

impl Status {
    pub(super) fn protocol(self) -> Protocol {
        match self {
            Self::Http(_) => Protocol::Http,
            Self::Grpc(_) => Protocol::Grpc,
        }
    }

    pub(super) fn is_success(self) -> bool {
        match self {
            Self::Http(status) => status.is_success(),
            Self::Grpc(code) => code == Code::Ok,
        }
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Http(status) => status.fmt(f),
            Self::Grpc(code) => f.write_str(&code_name(*code)),
        }
    }
}

/// Returns the official name of a gRPC code, for example `FAILED_PRECONDITION`.
pub(super) fn code_name(code: Code) -> String {
    let mut name = String::new();
    for letter in format!("{code:?}").chars() {
        if letter.is_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    name
}

/// A response of the service.
#[derive(Clone, Debug)]
pub(super) struct Response {
    pub(super) status: Status,
    /// The body as text. For gRPC, these are the bytes of the messages, or the message of the error.
    pub(super) body: String,
}

/// The service under test.
#[derive(Clone, Debug)]
pub(super) struct Service {
    pub(super) url: Url,
    pub(super) headers: Vec<(HeaderName, HeaderValue)>,
    /// Maximum time for a request.
    pub(super) timeout: Duration,
}

impl Service {
    /// Fails if the service accepts no connection.
    pub(super) async fn check_listening(&self) -> Result<(), String> {
        match timeout(self.timeout, TcpNet.connect(&self.url.address)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(format!("nothing listens at {}: {error}", self.url.address)),
            Err(_) => Err(format!("{} accepted no connection within {:?}", self.url.address, self.timeout)),
        }
    }

    /// Fails if this body can't be sent. For gRPC, it must be a message in the format of [`message`].
    pub(super) fn check_body(&self, body: &str) -> Result<(), String> {
        match self.url.protocol {
            Protocol::Http => Ok(()),
            Protocol::Grpc => message::encode(body).map(drop),
        }
    }

    /// Sends a request on a new connection, with one header for each sequencer. An error status from the service is returned
    /// as `Ok`. Fails if the request can't be built or gets no response.
    pub(super) async fn send(
        &self,
        call: &Call,
        sequencers: &[&str],
        body: String,
    ) -> Result<Response, String> {
        self.send_with(call, sequencers, body, None).await
    }

    /// Does the same as [`Self::send`], but can withhold the end of the body.
    pub(super) async fn send_with(
        &self,
        call: &Call,
        sequencers: &[&str],
        body: String,
        pause: Option<Pause>,
    ) -> Result<Response, String> {
        let headers = self.headers(sequencers)?;
        let exchange = async {
            match call {
                Call::Http { method, path } => {
                    let request = http::request(&self.url, method, path, headers, body, pause)?;
                    http::exchange(&self.url.address, request).await
                }
                Call::Grpc(path) => {
                    let message = message::encode(&body).map_err(anyhow::Error::msg)?;
                    grpc::exchange(&self.url.address, path.clone(), headers, message, pause).await
                }
            }
        };
        match timeout(self.timeout, exchange).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(error)) => Err(format!("no response: {error:#}")),
            Err(_) => Err(format!("no response within {:?}", self.timeout)),
        }
    }

    fn headers(&self, sequencers: &[&str]) -> Result<HeaderMap, String> {
        let mut headers = HeaderMap::new();
        for (name, value) in &self.headers {
            headers.append(name, value.clone());
        }
        for text in sequencers {
            let value = HeaderValue::from_str(text)
                .map_err(|_| "a sequencer can't be sent as a header".to_owned())?;
            headers.append(SEQUENCER_HEADER, value);
        }
        Ok(headers)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_no_tls_and_only_http_allows_a_path() {
        let url = Url::parse("http://127.0.0.1:8080/v1/").unwrap();
        assert_eq!((url.address.as_str(), url.prefix.as_str()), ("127.0.0.1:8080", "/v1"));
        assert_eq!(Url::parse("http://orders").unwrap().address, "orders:80");
        assert_eq!(Url::parse("grpc://orders:50051").unwrap().protocol, Protocol::Grpc);
        for bad in [
            "https://orders",
            "orders:8080",
            "127.0.0.1:8080/x",
            "http://orders/?a=b",
            "",
            "grpc://orders",
            "grpc://orders:1/x",
        ] {
            assert!(Url::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_request_has_a_method_and_path_or_a_grpc_method() {
        let put = Call::Http { method: Method::PUT, path: "/orders/7?sync=1".to_owned() };
        assert_eq!(Call::parse("put /orders/7?sync=1"), Ok(put));
        let append = Call::Grpc(PathAndQuery::from_static("/orders.v1.Orders/Append"));
        assert_eq!(Call::parse("orders.v1.Orders/Append"), Ok(append.clone()));
        assert_eq!(Call::read("orders.v1.Orders/Append"), Ok(append));
        assert_eq!(Call::read("GET /orders"), Call::read("/orders"));
        assert_eq!(Call::read("/orders").map(|call| call.protocol()), Ok(Protocol::Http));
        for bad in
            ["/orders", "POST orders", "POST /a b", "P@ST /orders", "Orders", "Orders/", "a/b/c", "a/b?c"]
        {
            assert!(Call::parse(bad).is_err(), "{bad}");
        }
        assert!(header("Authorization: Bearer a:b").is_ok_and(|(_, value)| value == "Bearer a:b"));
        assert!(header("nothing").is_err());
    }

    #[test]
    fn status_is_shown_with_its_official_name() {
        assert_eq!(Status::Grpc(Code::FailedPrecondition).to_string(), "FAILED_PRECONDITION");
        assert_eq!(Status::Http(StatusCode::OK).to_string(), "200 OK");
    }
}
