//! Says why an operation on a bucket has failed, without the secrets that a request or a response may contain.

use std::error::Error;
use std::fmt;

use http::{Response, StatusCode};
use serde::Deserialize;

use crate::exit::Exit;
use crate::exit::failure::Failure;

/// Maximum number of characters of a store's own message.
const MESSAGE_CHARS_MAX: usize = 300;

#[derive(Clone, Debug)]
pub(crate) struct BucketError {
    pub(crate) exit: Exit,
    message: String,
    /// The region of the bucket, if the store has named it.
    pub(super) region: Option<String>,
    pub(super) suspect: Option<Suspect>,
    /// The source of the keys has failed, or has only keys that the store refuses. It may have better ones soon.
    awaits_keys: bool,
}

/// The likely cause of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Suspect {
    Endpoint,
    Keys,
    Rights,
    /// The way in which the store handles conditional writes.
    Conditions,
}

/// The parts of an error document that we show. Others repeat the request, with its session token.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Refusal {
    pub(super) code: String,
    message: String,
    region: Option<String>,
}

impl BucketError {
    pub(super) fn new(exit: Exit, message: impl fmt::Display) -> Self {
        Self { exit, message: message.to_string(), region: None, suspect: None, awaits_keys: false }
    }

    pub(super) fn usage(message: impl fmt::Display) -> Self {
        Self::new(Exit::USAGE, message)
    }

    pub(super) fn temporary(message: impl fmt::Display) -> Self {
        Self::new(Exit::UNAVAILABLE, message)
    }

    /// Describes a response of the store whose status isn't a success.
    pub(super) fn of_response(response: &Response<bytes::Bytes>) -> Self {
        let refusal = Refusal::read(response.body());
        let (advice, suspect) = refusal.advice();
        let error = Self::of_service(response);
        Self { message: format!("the store responded with {}{advice}", error.message), suspect, ..error }
    }

    /// Like `of_response`, for any server. The message has only the status and the server's own words.
    pub(super) fn of_service(response: &Response<bytes::Bytes>) -> Self {
        let (status, refusal) = (response.status(), Refusal::read(response.body()));
        let is_temporary = status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED
            || matches!(status.as_u16(), 408 | 409 | 429)
            || refusal.code == "RequestTimeout";
        let exit = match status.as_u16() {
            _ if is_temporary => Exit::UNAVAILABLE,
            401 | 403 => Exit::DENIED,
            404 => Exit::NOT_FOUND,
            _ => Exit::USAGE,
        };
        let header = response.headers().get("x-amz-bucket-region").and_then(|value| value.to_str().ok());
        let message = format!("{status}{refusal}");
        Self { region: header.map(str::to_owned).or(refusal.region), ..Self::new(exit, message) }
    }

    /// Finds our own error in that of a library. Otherwise it takes the last cause, because the others repeat whole URLs.
    pub(super) fn within(error: &(dyn Error + 'static)) -> Self {
        match (error.downcast_ref::<Self>(), error.source()) {
            (Some(own), _) => own.clone(),
            (None, Some(cause)) => Self::within(cause),
            (None, None) => Self::new(Exit::NO, error),
        }
    }

    pub(super) fn during(self, what: impl fmt::Display) -> Self {
        Self { message: format!("{what}: {}", self.message), ..self }
    }

    pub(super) fn advising(self, advice: impl fmt::Display) -> Self {
        Self { message: format!("{}; {advice}", self.message), ..self }
    }

    pub(super) fn suspecting(self, suspect: Suspect) -> Self {
        Self { suspect: Some(suspect), ..self }
    }

    pub(super) fn awaiting_keys(self) -> Self {
        Self { awaits_keys: true, ..self }
    }

    /// Returns whether a finished job should wait for the end of this error.
    pub(crate) fn may_pass(&self) -> bool {
        self.is_temporary() || self.awaits_keys
    }

    /// Returns whether the pointer has rejected the token.
    pub(crate) fn is_rejection(&self) -> bool {
        self.exit == Exit::LOST
    }

    pub(crate) fn is_temporary(&self) -> bool {
        self.exit == Exit::UNAVAILABLE
    }
}

impl fmt::Display for BucketError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message.replace(char::is_control, " "))
    }
}

impl Error for BucketError {}

impl From<BucketError> for Failure {
    fn from(error: BucketError) -> Self {
        Self::new(error.exit, error)
    }
}

impl Refusal {
    pub(super) fn read(body: &[u8]) -> Self {
        /// The service that issues temporary credentials wraps its error in another element.
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Wrapped {
            error: Refusal,
        }
        let text = String::from_utf8_lossy(body);
        let wrapped = quick_xml::de::from_str(&text).map(|wrapped: Wrapped| wrapped.error);
        wrapped.or_else(|_| quick_xml::de::from_str(&text)).unwrap_or_default()
    }

    pub(super) fn advice(&self) -> (&'static str, Option<Suspect>) {
        match self.code.as_str() {
            "InvalidAccessKeyId" | "SignatureDoesNotMatch" => {
                ("; the access key or its secret is wrong", Some(Suspect::Keys))
            }
            "ExpiredToken" | "InvalidToken" | "TokenRefreshRequired" => {
                ("; the session token is wrong or has expired", Some(Suspect::Keys))
            }
            "AccessDenied" => (
                "; the credentials need permission to list the bucket, and to read, write and delete below the prefix; \
                 if a policy demands encryption, set AWS_SERVER_SIDE_ENCRYPTION to AES256 or aws:kms",
                Some(Suspect::Rights),
            ),
            "NoSuchBucket" => ("; create the bucket if this is the right store", Some(Suspect::Endpoint)),
            "NotImplemented" => ("; the store may have no conditional writes", None),
            _ => ("", None),
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.code.is_empty() {
            return Ok(());
        }
        let text = format!("{}: {}", self.code, self.message);
        write!(f, " ({text:.MESSAGE_CHARS_MAX$})")
    }
}
