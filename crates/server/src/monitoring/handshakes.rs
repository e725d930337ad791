//! Logs the failed TLS handshakes of one port. A caller that can't connect leaves no other trace, not even in the audit log.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use palisade_host::tls::HandshakeFault;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Each kind of fault is logged once in this time, because callers retry and anybody can connect.
const LOG_EVERY: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Port {
    Client,
    Peer,
}

pub(crate) struct HandshakeLog {
    port: Port,
    /// The time of the last line, and the number of failures since then.
    logged: Mutex<BTreeMap<HandshakeFault, (Instant, u64)>>,
}

impl HandshakeLog {
    pub(crate) fn new(port: Port) -> Self {
        Self { port, logged: Mutex::default() }
    }

    pub(crate) fn note(&self, from: SocketAddr, fault: HandshakeFault, error: &io::Error) {
        let Some(omitted) = self.take_turn(fault) else { return };
        let port = if self.port == Port::Client { "client" } else { "peer" };
        let (reason, cause) = (fault.name(), self.cause(fault));
        // Browsers and port scanners cause the other faults at a healthy client port.
        let is_notable =
            matches!(fault, HandshakeFault::ExpiredCertificate | HandshakeFault::InvalidCertificate);
        if is_notable || self.port == Port::Peer {
            tracing::warn!(port, %from, reason, %error, omitted, "a TLS handshake failed, because {cause}");
        } else {
            tracing::info!(port, %from, reason, %error, omitted, "a TLS handshake failed, because {cause}");
        }
    }

    /// Returns how many failures got no line since the last one, or `None` if it is too early for another line.
    fn take_turn(&self, fault: HandshakeFault) -> Option<u64> {
        let mut logged = self.logged.lock();
        if let Some((_, omitted)) = logged.get_mut(&fault).filter(|(at, _)| at.elapsed() < LOG_EVERY) {
            *omitted += 1;
            return None;
        }
        Some(logged.insert(fault, (Instant::now(), 0)).map_or(0, |(_, omitted)| omitted))
    }

    fn cause(&self, fault: HandshakeFault) -> &'static str {
        match (fault, self.port) {
            (HandshakeFault::ExpiredCertificate, _) => {
                "the caller's certificate has expired or isn't valid yet"
            }
            (HandshakeFault::InvalidCertificate, _) => "this port doesn't accept the caller's certificate",
            (HandshakeFault::MissingCertificate, _) => {
                "the caller has no node's certificate; it may be a client with the wrong port"
            }
            (HandshakeFault::RejectedByCaller, Port::Client) => {
                "the caller doesn't trust this port's certificate; it may have the wrong context, or be a node with the wrong port"
            }
            (HandshakeFault::RejectedByCaller, Port::Peer) => {
                "the caller doesn't trust this port's certificate; it may be a node with another key or CA, or a client with the wrong port"
            }
            (HandshakeFault::NotTls, Port::Client) => {
                "the caller doesn't use TLS; it needs a context, or https://"
            }
            (HandshakeFault::NotTls, Port::Peer) => {
                "the caller doesn't use TLS; it may be a node with --insecure, or a client with the wrong port"
            }
            _ => "the caller doesn't support TLS 1.3 with this port's algorithms",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_fault_gets_one_line_a_minute() {
        let log = HandshakeLog::new(Port::Client);
        let turns = [(); 3].map(|()| log.take_turn(HandshakeFault::NotTls));
        assert_eq!(turns, [Some(0), None, None]);
        assert_eq!(log.take_turn(HandshakeFault::ExpiredCertificate), Some(0));
        tokio::time::sleep(LOG_EVERY).await;
        assert_eq!(log.take_turn(HandshakeFault::NotTls), Some(2));
    }
}
