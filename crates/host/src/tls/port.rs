//! The certificates of one port of a node, which can change while the node runs.
//!
//! `PortSettings` is one immutable set of certificates. `PortTls` holds the current set, which each new connection
//! uses.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::{RootCertStore, ServerConfig};
use tokio::sync::watch;

use super::{Certificate, HTTP1, HTTP2, TlsError, faults, parse_authorities, provider, uri_of};

/// The certificate of a port, and the authorities whose certificates the port accepts.
pub struct PortSettings {
    pub(super) server: Arc<ServerConfig>,
    pub(super) certificate: Certificate,
    /// Empty if the port doesn't ask for certificates.
    pub(super) authorities: Arc<RootCertStore>,
    /// The URI of each node is this text followed by the node's name. `None` at the client port.
    node_prefix: Option<String>,
    /// Becomes true when `PortTls::replace` removes one of the authorities. Connections that were authenticated by a
    /// certificate then fail at their next read or write. Otherwise an attacker with a stolen key could keep using an
    /// open connection after the key was replaced.
    pub(super) is_withdrawn: Arc<AtomicBool>,
}

impl PortSettings {
    /// Returns settings for the client port. With `authorities_pem`, clients may present a certificate.
    pub fn for_clients(certificate: Certificate, authorities_pem: Option<&str>) -> Result<Self, TlsError> {
        let authorities = authorities_pem.map(parse_authorities).transpose()?;
        Self::new(certificate, authorities.unwrap_or_else(|| Arc::new(RootCertStore::empty())), None)
    }

    /// Returns settings for the peer port of the node with the name `node`.
    ///
    /// The node's certificate must have one URI as a subject alternative name, of the form `PREFIX/NAME`. Peers must
    /// present a certificate whose URI has the same prefix. So other services with certificates of the same authority
    /// can't pose as nodes.
    pub fn for_peers(certificate: Certificate, authorities_pem: &str, node: &str) -> Result<Self, TlsError> {
        let uri = uri_of(certificate.0.end_entity_cert()?);
        let prefix = uri.as_deref().and_then(|uri| uri.strip_suffix(node)).filter(|rest| rest.ends_with('/'));
        let prefix = prefix.ok_or_else(|| TlsError::NodeUri(node.to_owned()))?.to_owned();
        Self::new(certificate, parse_authorities(authorities_pem)?, Some(prefix))
    }

    fn new(
        certificate: Certificate,
        authorities: Arc<RootCertStore>,
        node_prefix: Option<String>,
    ) -> Result<Self, TlsError> {
        let builder = WebPkiClientVerifier::builder_with_provider(authorities.clone(), provider());
        let verifier = match &node_prefix {
            Some(_) => builder.build(),
            None if authorities.is_empty() => Ok(WebPkiClientVerifier::no_client_auth()),
            None => builder.allow_unauthenticated().build(),
        };
        let mut server = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_client_cert_verifier(verifier.map_err(|why| rustls::Error::General(why.to_string()))?)
            .with_cert_resolver(certificate.resolver());
        server.alpn_protocols = vec![HTTP2.to_vec(), HTTP1.to_vec()];
        if !authorities.is_empty() {
            // A resumed session would skip the check of the certificate, which may have expired meanwhile.
            server.session_storage = Arc::new(NoServerSessionStorage {});
            server.send_tls13_tickets = 0;
        }
        Ok(Self {
            server: Arc::new(server),
            certificate,
            authorities,
            node_prefix,
            is_withdrawn: Arc::default(),
        })
    }

    /// Verifies the port's own certificate as the other side would, if that trusts the same authorities. `host` is a name that the
    /// certificate must cover. The error is a text that doesn't change over time.
    pub fn verify(&self, host: Option<&str>) -> Result<(), String> {
        self.verify_now(host).map_err(|error| faults::describe_own(&error))
    }

    fn verify_now(&self, host: Option<&str>) -> Result<(), rustls::Error> {
        let own = self.certificate.0.end_entity_cert()?;
        let (intermediates, now) = (&self.certificate.0.cert[1..], UnixTime::now());
        let (parsed, algorithms) =
            (ParsedCertificate::try_from(own)?, provider().signature_verification_algorithms);
        verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.authorities,
            intermediates,
            now,
            algorithms.all,
        )?;
        if let Some(name) = host.and_then(|host| ServerName::try_from(host).ok()) {
            verify_server_name(&parsed, &name)?;
        }
        if !self.is_for_clients() {
            let verifier =
                WebPkiClientVerifier::builder_with_provider(self.authorities.clone(), provider()).build();
            let verifier = verifier.map_err(|why| rustls::Error::General(why.to_string()))?;
            verifier.verify_client_cert(own, intermediates, now)?;
        }
        Ok(())
    }

    /// Returns what the URIs of all nodes begin with, or `None` at the client port.
    pub fn node_prefix(&self) -> Option<&str> {
        self.node_prefix.as_deref()
    }

    pub(super) fn is_for_clients(&self) -> bool {
        self.node_prefix.is_none()
    }

    /// Returns the name in the verified certificate of the other side: the URI of a client, or the name of a node. At the peer
    /// port, a certificate without such a name is an error.
    pub(super) fn name_in(&self, chain: Option<&[CertificateDer<'_>]>) -> io::Result<Option<String>> {
        let uri = chain.and_then(<[_]>::first).and_then(uri_of);
        let Some(prefix) = &self.node_prefix else { return Ok(uri) };
        let name = uri.as_deref().and_then(|uri| uri.strip_prefix(prefix)).ok_or_else(|| {
            let text = format!("the certificate of a node must have exactly one URI, {prefix}NAME");
            io::Error::new(io::ErrorKind::InvalidData, text)
        })?;
        Ok(Some(name.to_owned()))
    }
}

/// The current settings of a port. All clones share them.
#[derive(Clone)]
pub struct PortTls(watch::Sender<Arc<PortSettings>>);

impl PortTls {
    pub fn new(settings: PortSettings) -> Self {
        Self(watch::Sender::new(Arc::new(settings)))
    }

    /// Uses these settings for all new connections. If an authority was removed, also ends all open connections that were
    /// authenticated by a certificate.
    pub fn replace(&self, mut new: PortSettings) {
        self.0.send_modify(|old| {
            if old.authorities.roots.iter().all(|authority| new.authorities.roots.contains(authority)) {
                // Share the flag with the open connections, so that a later removal of an authority ends them too.
                new.is_withdrawn = old.is_withdrawn.clone();
            } else {
                old.is_withdrawn.store(true, Ordering::Relaxed);
            }
            *old = Arc::new(new);
        });
    }

    pub(super) fn settings(&self) -> Arc<PortSettings> {
        self.0.borrow().clone()
    }
}
