//! Connects a node to the peer ports of the other nodes, with mutual TLS.

use std::io;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use tokio_rustls::TlsConnector;

use super::port::{PortSettings, PortTls};
use super::stream::Stream;
use super::{HTTP2, NODE_NAME, faults, verifier};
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
            // rustls requires a server name, but the verifier ignores it.
            let server_name = ServerName::try_from(NODE_NAME).map_err(io::Error::other)?;
            let connector = connector(&settings).map_err(io::Error::other)?;
            let stream = connector.connect(server_name, io).await.map_err(faults::for_caller)?;
            let found = settings.name_in(stream.get_ref().1.peer_certificates())?.unwrap_or_default();
            if let Some(expected) = self.node.as_ref().filter(|expected| **expected != found) {
                let text = format!(
                    "the node at {address} has the certificate of {found}, not of {expected}; check its --name, and the addresses in --members"
                );
                return Err(io::Error::new(io::ErrorKind::InvalidData, text));
            }
            let is_withdrawn = Some(settings.is_withdrawn.clone());
            Ok(Box::new(Stream::Open { stream: stream.into(), is_withdrawn }) as BoxedIo)
        })
    }
}

fn connector(settings: &PortSettings) -> Result<TlsConnector, rustls::Error> {
    let mut config = verifier::trusting(settings.authorities.clone(), settings.node_prefix())?
        .with_client_cert_resolver(settings.certificate.resolver());
    config.alpn_protocols = vec![HTTP2.to_vec()];
    Ok(Arc::new(config).into())
}
