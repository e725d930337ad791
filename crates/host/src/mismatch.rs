//! Says why a gRPC call didn't get through, and recognizes a *mismatch*: something responded, but not what the caller expected.
//!
//! Retrying doesn't help after a mismatch, so its text says what was reached and what to correct. "It" is the port that was called.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use tonic::Status;

use crate::SharedNet;

/// The mismatch of a client that has reached a peer port.
pub const NOT_A_CLIENT_PORT: &str = "it is a peer port, which only nodes use; connect to the client port instead (the node's --listen, 7170 by default)";
/// The mismatch of a node that has reached a client port.
pub const NOT_A_PEER_PORT: &str = "it is a client port, but nodes talk to each other's peer ports; use those in --members, --join and \
    --peer-advertise (each node's --peer-listen, 7171 by default)";

const PROBE_TIMEOUT: Duration = Duration::from_millis(1_500);

fn causes(status: &Status) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(status.source(), |cause| (*cause).source())
}

/// Returns the innermost cause of a failed call, such as "Connection refused" instead of "transport error".
pub fn reason(status: &Status) -> String {
    causes(status).last().map_or_else(|| status.message().to_owned(), ToString::to_string)
}

/// Returns the mismatch if a call has failed because of its TLS handshake. `net` must add the same TLS settings.
pub async fn of_tls_call(net: &SharedNet, address: &str, status: &Status) -> Option<String> {
    let mismatch = |error: &io::Error| (error.kind() == ErrorKind::InvalidData).then(|| error.to_string());
    if let Some(found) = causes(status).filter_map(|cause| cause.downcast_ref()).find_map(mismatch) {
        return Some(found);
    }
    // A node rejects a certificate only after the caller's side of the handshake is complete. If a write fails first, the call
    // reports just a broken connection.
    mismatch(&probe(net, address, status).await?.err()?)
}

/// What a port speaks instead of HTTP/2 without TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Protocol {
    Tls,
    Other,
}

/// The mismatch of [`Protocol::Other`].
pub const NOT_A_NODE: &str = "it doesn't speak HTTP/2, so it is another service or a proxy instead of a Palisade node; check the address";

/// Finds out whether a call without TLS has failed because the port speaks another protocol.
pub async fn of_plain_call(net: &SharedNet, address: &str, status: &Status) -> Option<Protocol> {
    const TLS_ALERT: u8 = 21;
    match probe(net, address, status).await?.ok()? {
        [TLS_ALERT, 3, ..] => Some(Protocol::Tls),
        // An HTTP/2 frame begins with its length, and the first one is short.
        [0, ..] => None,
        _ => Some(Protocol::Other),
    }
}

/// If a call's connection has broken after it was opened, opens another one and returns the first bytes of the response to the
/// HTTP/2 preface, which contains no secret.
async fn probe(net: &SharedNet, address: &str, status: &Status) -> Option<io::Result<[u8; 4]>> {
    // A status that a node has sent has no source.
    if status.source().is_none() || causes(status).any(|cause| cause.is::<tonic::ConnectError>()) {
        return None;
    }
    let exchange = async {
        let mut connection = net.connect(address).await?;
        // The other side may have responded and closed the connection already.
        let _ = connection.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await;
        Ok(connection.read_u32().await?.to_be_bytes())
    };
    timeout(PROBE_TIMEOUT, exchange).await.ok()
}
