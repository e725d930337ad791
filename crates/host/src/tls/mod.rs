//! TLS 1.3 for clients, and for the two ports of a node: the client port, and the peer port for other nodes.
//!
//! A client wraps its network in a [`ClientTls`]. A node has one [`PortTls`] for each port, whose certificates it can
//! replace while it runs. This module doesn't issue certificates. It reports the name in the other side's certificate,
//! and the server decides which rights that name has.

mod client;
mod faults;
mod handshakes;
mod issuer;
mod peer;
mod pem;
mod port;
mod stream;
mod verifier;

use std::sync::Arc;

use rustls::RootCertStore;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};

pub use self::client::ClientTls;
pub use self::faults::HandshakeFault;
pub use self::pem::{certificates_of, has_private_key};
pub use self::port::{PortSettings, PortTls};

/// A DNS name in all certificates that nodes derive from the cluster key. A client that expects this name can reach a node
/// at any address, for example through a forwarded port.
pub const NODE_NAME: &str = "palisade";

/// The names of the HTTP versions in a handshake (ALPN).
const HTTP2: &[u8] = b"h2";
const HTTP1: &[u8] = b"http/1.1";

/// The reason why certificates or keys can't be used.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum TlsError {
    #[error("could not use {what}: {why}")]
    Pem { what: &'static str, why: &'static str },
    #[error("{0:?} is neither a DNS name nor an IP address")]
    ServerName(String),
    #[error(
        "the certificate must have exactly one URI as a subject alternative name, and this URI must end with /{0}"
    )]
    NodeUri(String),
    #[error("could not use the certificate: {}", faults::describe_own(.0))]
    Unusable(#[from] rustls::Error),
}

/// A certificate with its intermediate certificates and its private key.
#[derive(Clone)]
pub struct Certificate(Arc<CertifiedKey>);

impl Certificate {
    /// Fails if the private key doesn't belong to the first certificate of `chain`.
    pub fn from_pem(chain: &str, key: &str) -> Result<Self, TlsError> {
        let chain = parse_certificates(chain, "the certificate")?;
        let sections = pem::sections(key, |label| label.ends_with("PRIVATE KEY"));
        let key = PrivateKeyDer::from_pem_slice(sections.as_bytes())
            .map_err(|_| TlsError::Pem { what: "the private key", why: pem::why_no_key(key) })?;
        Ok(Self(Arc::new(CertifiedKey::from_der(chain, key, &provider())?)))
    }

    fn resolver(&self) -> Arc<SingleCertAndKey> {
        Arc::new(self.0.clone().into())
    }
}

#[allow(deprecated, reason = "ring has no post-quantum key exchange, but builds much faster than aws-lc-rs")]
fn provider() -> Arc<CryptoProvider> {
    // Leave out the key exchange P-384, which rustls offers by default. It takes milliseconds for each handshake, and
    // would delay a failover, in which all clients connect at once. No client needs it, because every implementation of
    // TLS 1.3 supports P-256.
    let kx_groups = vec![ring::kx_group::X25519, ring::kx_group::SECP256R1];
    Arc::new(CryptoProvider { kx_groups, ..ring::default_provider() })
}

fn parse_certificates(pem: &str, what: &'static str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let certificates =
        CertificateDer::pem_slice_iter(certificates_of(pem).as_bytes()).collect::<Result<Vec<_>, _>>();
    certificates
        .ok()
        .filter(|all| !all.is_empty())
        .ok_or_else(|| TlsError::Pem { what, why: pem::why_no_certificate(pem) })
}

/// Returns the certificates of a PEM text in DER format, or none if it is invalid.
pub fn der_certificates(pem: &str) -> Vec<Vec<u8>> {
    parse_certificates(pem, "").unwrap_or_default().iter().map(|certificate| certificate.to_vec()).collect()
}

fn parse_authorities(pem: &str) -> Result<Arc<RootCertStore>, TlsError> {
    let mut authorities = RootCertStore::empty();
    for certificate in parse_certificates(pem, "the certificate authority")? {
        authorities.add(certificate)?;
    }
    Ok(Arc::new(authorities))
}

/// Returns the URI among the subject alternative names of a certificate, or `None` if it has none or several.
fn uri_of(certificate: &CertificateDer<'_>) -> Option<String> {
    let certificate = webpki::EndEntityCert::try_from(certificate).ok()?;
    let mut uris = certificate.valid_uri_names();
    let uri = uris.next()?.to_owned();
    uris.next().is_none().then_some(uri)
}
