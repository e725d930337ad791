//! Reads the request of an HTTP call from its body or its query.

use axum::body::{Body, Bytes, to_bytes};
use axum::http::{HeaderMap, header};
use palisade_proto::{json as proto_json, v1};
use serde::de::DeserializeOwned;

use super::Api;
use crate::error;
use crate::security::access::Access;

/// Sequencers and access tokens are longer than this, and the names of fields and variants are shorter.
const QUOTED_BYTES_MAX: usize = 64;

/// Returns the content type without its parameters, or an empty text.
pub(super) fn media_type(headers: &HeaderMap) -> &str {
    let content_type = headers.get(header::CONTENT_TYPE).map(|value| value.to_str().unwrap_or("?"));
    content_type.and_then(|value| value.split(';').next()).unwrap_or_default().trim()
}

/// Reads a whole body. If its announced length is far above the limit, this fails without waiting for it.
pub(super) async fn read_body(api: &Api, headers: &HeaderMap, body: Body) -> Result<Bytes, v1::Error> {
    read_longer_body(api, headers, body, 0).await
}

/// Like `read_body`, but the body may exceed the limit by `extra_bytes`.
pub(super) async fn read_longer_body(
    api: &Api,
    headers: &HeaderMap,
    body: Body,
    extra_bytes: usize,
) -> Result<Bytes, v1::Error> {
    let max = api.state.config.api_limits.body_bytes_max;
    let allowed = max.saturating_add(extra_bytes);
    let length =
        headers.get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
    // A client that is still sending its body can miss the response, so one that is only a little too large is read.
    if length.is_some_and(|length| length / 2 > allowed as u64) {
        return Err(error::too_large(max));
    }
    to_bytes(body, allowed).await.map_err(|why| match tonic::Status::try_from_error(why.into()) {
        Ok(incomplete) => error::bad_argument(incomplete.message()),
        Err(_) => error::too_large(max),
    })
}

/// The request of an operation, as it was received.
#[derive(Clone, Copy)]
pub(crate) enum Input<'a> {
    Json(&'a [u8]),
    Query(&'a str),
}

impl Input<'_> {
    pub(super) fn read<T: DeserializeOwned>(self) -> Result<T, v1::Error> {
        let read = match self {
            Self::Json(bytes) => parse_json(bytes),
            Self::Query(text) => {
                let query = serde_urlencoded::Deserializer::new(form_urlencoded::parse(text.as_bytes()));
                serde_path_to_error::deserialize(query).map_err(|error| with_field_name(&error))
            }
        };
        read.map_err(error::bad_argument)
    }

    /// Fails if `GET` is used for an operation that changes something or takes a secret. So clients never need to put a session
    /// key into a URL, where proxies would log it.
    pub(super) fn check_method(self, access: &Access<'_>) -> Result<(), v1::Error> {
        match self {
            Self::Query(_) if !access.is_read() => {
                Err(error::unknown_call("this operation needs POST".to_owned()))
            }
            Self::Query(_) | Self::Json(_) => Ok(()),
        }
    }
}

/// Parses JSON in UTF-8, which may begin with a byte order mark.
pub(super) fn parse_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    let malformed = |why: &serde_json::Error| format!("the body is not JSON in UTF-8: {why}");
    let mut json =
        serde_json::Deserializer::from_slice(bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes));
    let value = serde_path_to_error::deserialize(&mut json).map_err(|error| {
        if error.inner().is_data() { with_field_name(&error) } else { malformed(error.inner()) }
    })?;
    json.end().map_err(|why| malformed(&why))?;
    Ok(value)
}

fn with_field_name(error: &serde_path_to_error::Error<impl ToString>) -> String {
    let why = without_credentials(&error.inner().to_string());
    match why.starts_with("unknown field") || error.path().iter().len() == 0 {
        true => proto_json::explain(&why),
        false => format!("{}: {}", error.path(), proto_json::explain(&why)),
    }
}

/// Serde quotes an invalid value, which may be a credential in the wrong field. Callers often log these errors.
fn without_credentials(message: &str) -> String {
    let long_words = message.split([' ', '"', '`']).filter(|word| word.len() > QUOTED_BYTES_MAX);
    match long_words.max_by_key(|word| word.len()) {
        Some(word) => message.replace(word, "…"),
        None => message.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(body: &str) -> Result<v1::AcquireRequest, String> {
        Input::Json(body.as_bytes()).read().map_err(|error| error.message)
    }

    #[test]
    fn usual_variants_of_a_body_mean_the_same() {
        let clean = read(r#"{"wait_ms": 5000, "locks": [{"lock": "a"}]}"#);
        assert_eq!(clean.as_ref().map(|request| request.wait_ms), Ok(5_000));
        assert_eq!(
            read(
                "\u{feff}{\"wait_ms\": 5e3, \"task\": null, \"locks\": [{\"lock\": \"a\", \"slots\": null}]}"
            ),
            clean
        );
    }

    #[test]
    fn an_error_does_not_repeat_a_misplaced_sequencer() {
        let sequencer = format!("{0}.{0}.{0}", "eyJh-_".repeat(15));
        for field in ["token", "slot", "mode"] {
            let body = format!(r#"{{"{field}": "{sequencer}"}}"#);
            let error =
                Input::Json(body.as_bytes()).read::<v1::CheckSequencerRequest>().expect_err("invalid");
            assert!(error.message.starts_with(field) && !error.message.contains("eyJh"), "{error:?}");
        }
    }

    #[test]
    fn an_error_names_its_field() {
        for (body, start) in [
            (r#"{"wait_ms": 0.5}"#, "wait_ms: "),
            (r#"{"wait_ms": 1e17}"#, "wait_ms: "),
            (r#"{"locks": [{}, {"slots": "2"}]}"#, "locks[1].slots: "),
            (r#"{"task": "a", "task": "b"}"#, "duplicate field `task`"),
            (r#"{"task": "a",}"#, "the body is not JSON in UTF-8: trailing comma"),
            (r#"{"task": "a"} {}"#, "the body is not JSON in UTF-8: trailing characters"),
            ("{\0}\0", "the body is not JSON in UTF-8"),
            (r#"{"wait_ms": -1}"#, "wait_ms: "),
            (r#"{"locks": [{"slots": 4294967296}]}"#, "locks[0].slots: "),
        ] {
            assert!(read(body).is_err_and(|why| why.starts_with(start)), "{:?}", read(body));
        }
        let error = Input::Query("limit=many").read::<v1::ListLocksRequest>().expect_err("not a number");
        assert!(error.message.starts_with("limit: "), "{error:?}");
    }
}
