//! Connects a node to the peer ports of the other nodes, with mutual TLS.

use std::io;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use tokio_rustls::TlsConnector;

use super::port::{PortSettings, PortTls};
use super::stream::Stream;
use super::{HTTP2, NODE_NAME, provider};
use crate::net::{BoxFuture, BoxedIo, Listener, Net, SharedNet};

impl PortTls {
    /// Returns a network whose outgoing connections use the certificates of this peer port. `node` is the name of the
    /// node that must answer: a connection fails if the other side's certificate has a different name. `None` accepts
    /// every node.
    pub fn to_peer(&self, net: SharedNet, node: Option<&str>) -> SharedNet {
        Arc::new(PeerNet { net, tls: self.clone(), node: node.map(str::to_owned) })
    }
}

struct PeerNet {
    net: SharedNet,
    tls: PortTls,
    node: Option<String>,
}

impl Net for PeerNet {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.net.listen(address)
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedIo>> {
        Box::pin(async move {
            let io = self.net.connect(address).await?;
            let settings = self.tls.settings();
            // rustls requires a server name, but `ChainVerifier` ignores it.
            let server_name = ServerName::try_from(NODE_NAME).map_err(io::Error::other)?;
            let stream = connector(&settings).map_err(io::Error::other)?.connect(server_name, io).await?;
            let found = settings.name_in(stream.get_ref().1.peer_certificates())?.unwrap_or_default();
            if let Some(expected) = self.node.as_ref().filter(|expected| **expected != found) {
                let text = format!("the node at {address} has the certificate of {found}, not of {expected}");
                return Err(io::Error::new(io::ErrorKind::InvalidData, text));
            }
            let is_withdrawn = Some(settings.is_withdrawn.clone());
            Ok(Box::new(Stream::Open { stream: stream.into(), is_withdrawn }) as BoxedIo)
        })
    }
}

fn connector(settings: &PortSettings) -> Result<TlsConnector, rustls::Error> {
    let provider = provider();
    let verifier = ChainVerifier {
        authorities: settings.authorities.clone(),
        algorithms: provider.signature_verification_algorithms,
    };
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_cert_resolver(settings.certificate.resolver());
    config.alpn_protocols = vec![HTTP2.to_vec()];
    Ok(Arc::new(config).into())
}

/// Verifies a node's certificate as rustls does, but doesn't check the host name. A certificate identifies a node by a
/// URI that ends with the node's name, and `PeerNet::connect` checks that URI after the handshake.
#[derive(Debug)]
struct ChainVerifier {
    authorities: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for ChainVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        let Self { authorities, algorithms } = self;
        verify_server_cert_signed_by_trust_anchor(&parsed, authorities, intermediates, now, algorithms.all)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
