//! Connects a client to the client port of a node with TLS.

use std::io;
use std::sync::Arc;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio_rustls::TlsConnector;

use super::stream::Stream;
use super::{Certificate, HTTP1, HTTP2, TlsError, faults, parse_authorities, verifier};
use crate::net::{BoxFuture, BoxedIo, Listener, Net, SharedNet};

/// The TLS settings of a client.
#[derive(Clone)]
pub struct ClientTls {
    config: Arc<ClientConfig>,
    /// The name that a node's certificate must have. `None` means the host in the node's address.
    server_name: Option<ServerName<'static>>,
}

impl ClientTls {
    /// Returns settings for gRPC that trust only the authorities in `authority_pem`. The client presents `certificate` if a
    /// node asks for one.
    pub fn new(
        authority_pem: &str,
        server_name: Option<&str>,
        certificate: Option<&Certificate>,
    ) -> Result<Self, TlsError> {
        let builder = verifier::trusting(parse_authorities(authority_pem)?, None)?;
        let mut config = match certificate {
            Some(certificate) => builder.with_client_cert_resolver(certificate.resolver()),
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![HTTP2.to_vec()];
        Ok(Self { config: Arc::new(config), server_name: server_name.map(parse_name).transpose()? })
    }

    /// Changes the protocol from HTTP/2 to HTTP/1.1.
    pub fn for_http1(mut self) -> Self {
        Arc::make_mut(&mut self.config).alpn_protocols = vec![HTTP1.to_vec()];
        self
    }

    /// Returns a network whose outgoing connections use TLS. A rejected certificate is an error of the kind `InvalidData`.
    pub fn over(&self, net: SharedNet) -> SharedNet {
        Arc::new(ClientNet { net, tls: self.clone() })
    }
}

fn parse_name(name: &str) -> Result<ServerName<'static>, TlsError> {
    ServerName::try_from(name.to_owned()).map_err(|_| TlsError::ServerName(name.to_owned()))
}

/// Wraps `net`, and makes a TLS handshake on each outgoing connection.
struct ClientNet {
    net: SharedNet,
    tls: ClientTls,
}

impl Net for ClientNet {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.net.listen(address)
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedIo>> {
        Box::pin(async move {
            let name = match &self.tls.server_name {
                Some(name) => name.clone(),
                None => parse_name(crate::net::host_of(address)).map_err(io::Error::other)?,
            };
            let io = self.net.connect(address).await?;
            let connector = TlsConnector::from(self.tls.config.clone());
            let stream = connector.connect(name, io).await.map_err(faults::for_caller)?;
            Ok(Box::new(Stream::Open { stream: stream.into(), is_withdrawn: None }) as BoxedIo)
        })
    }
}
