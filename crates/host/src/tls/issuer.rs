//! Explains why a node's certificate isn't trusted, by comparing its issuer with the trusted ones.
//!
//! Each port has its own CA, and the name of a derived CA contains the port and the key ID. So the issuer shows whether somebody has
//! mixed up the ports or the keys. Nothing has verified these names, so they may only be used in messages.

use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::{CertificateError, OtherError, RootCertStore};

use super::uri_of;
use crate::mismatch::{NOT_A_CLIENT_PORT, NOT_A_PEER_PORT};

/// The DER encoding of the attribute type `commonName`.
const COMMON_NAME: &[u8] = &[0x06, 0x03, 0x55, 0x04, 0x03];

/// Who opens the connection.
pub(super) enum Caller<'a> {
    Client,
    /// A node, with the text that the URIs of its cluster's nodes begin with.
    Node(&'a str),
}

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Untrusted(String);

/// Replaces the error for an unknown issuer with an explanation, and keeps all others.
pub(super) fn explain(
    error: rustls::Error,
    presented: &CertificateDer<'_>,
    trusted: &RootCertStore,
    caller: &Caller<'_>,
) -> rustls::Error {
    use CertificateError::{BadSignature, UnknownIssuer};
    let is_untrusted = matches!(error, rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature));
    let Some(parsed) = webpki::EndEntityCert::try_from(presented).ok().filter(|_| is_untrusted) else {
        return error;
    };
    let trusted: Vec<_> = trusted.roots.iter().map(|root| common_name(&root.subject)).collect();
    let text =
        describe(&common_name(parsed.issuer()), &uri_of(presented).unwrap_or_default(), &trusted, caller);
    CertificateError::Other(OtherError(Arc::new(Untrusted(text)))).into()
}

fn describe(issuer: &str, uri: &str, trusted: &[String], caller: &Caller<'_>) -> String {
    let own_keys: Vec<_> = trusted.iter().filter_map(|name| derived(name)).map(|(_, key)| key).collect();
    let own_keys = own_keys.join(" and ");
    match (derived(issuer), caller) {
        (Some(("client", _)), Caller::Node(_)) => NOT_A_PEER_PORT.to_owned(),
        (Some(("peer", _)), Caller::Client) => NOT_A_CLIENT_PORT.to_owned(),
        (Some((_, key)), Caller::Client) if !own_keys.is_empty() => format!(
            "it has the cluster key {key}, but the context is for the key {own_keys}; check that the context belongs to this \
             cluster, and isn't from before a key rotation"
        ),
        (Some((_, key)), Caller::Node(prefix)) if !own_keys.is_empty() && uri.starts_with(prefix) => format!(
            "it has the key {key} of this cluster, but the calling node has the key {own_keys}, so one of the files is from before a key \
             rotation; give both nodes the current cluster key"
        ),
        (Some((_, key)), Caller::Node(_)) if !own_keys.is_empty() => format!(
            "it has the key {key} of another cluster, and the calling node has the key {own_keys}; give every node a copy of the same \
             cluster key"
        ),
        (_, Caller::Client) => format!(
            "{}; check that the context belongs to this cluster and has its CA certificate (palisade context new --authority), \
             and that this is a client port",
            other_issuer(issuer, trusted)
        ),
        (_, Caller::Node(_)) => format!(
            "{}; check that this is a peer port, and that all nodes use --peer-tls with the same ca.crt, or none does",
            other_issuer(issuer, trusted)
        ),
    }
}

fn other_issuer(issuer: &str, trusted: &[String]) -> String {
    if trusted.iter().any(|name| name == issuer) {
        return format!(
            "its certificate is from a CA named {issuer:?}, but the trusted CA with that name has another key"
        );
    }
    match trusted {
        [only] => format!("its certificate is from the CA {issuer:?}, but only {only:?} is trusted"),
        _ => format!(
            "its certificate is from the CA {issuer:?}, which isn't among the {} trusted ones",
            trusted.len()
        ),
    }
}

/// Returns the port and the key ID if this is the name of a CA that is derived from a cluster key.
fn derived(name: &str) -> Option<(&str, &str)> {
    let (port, key) = name.strip_prefix("Palisade ")?.split_once(" authority ")?;
    key.bytes().all(|digit| digit.is_ascii_hexdigit()).then_some((port, key))
}

/// Returns the common name in a distinguished name, or an empty text. It has at most 64 characters, so its length is one byte.
fn common_name(der: &[u8]) -> String {
    let find = || {
        let at = der.windows(COMMON_NAME.len()).position(|bytes| bytes == COMMON_NAME)?;
        let [_string_type, length @ ..0x80, rest @ ..] = &der[at + COMMON_NAME.len()..] else { return None };
        rest.get(..usize::from(*length))
    };
    String::from_utf8_lossy(find().unwrap_or_default()).into_owned()
}
