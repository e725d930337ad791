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

/// Returns the mismatch if the TLS handshake of a call has failed.
pub fn of_tls(status: &Status) -> Option<String> {
    let mut errors = causes(status).filter_map(|cause| cause.downcast_ref::<io::Error>());
    errors.find(|error| error.kind() == ErrorKind::InvalidData).map(ToString::to_string)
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
    // A status that a node has sent has no source.
    let has_broken =
        status.source().is_some() && !causes(status).any(|cause| cause.is::<tonic::ConnectError>());
    if has_broken { timeout(PROBE_TIMEOUT, probe(net, address)).await.ok().flatten() } else { None }
}

/// Sends the HTTP/2 preface, which contains no secret. A node answers with a TLS alert or with a `SETTINGS` frame.
async fn probe(net: &SharedNet, address: &str) -> Option<Protocol> {
    const TLS_ALERT: u8 = 21;
    let mut connection = net.connect(address).await.ok()?;
    connection.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.ok()?;
    match connection.read_u32().await.ok()?.to_be_bytes() {
        [TLS_ALERT, 3, ..] => Some(Protocol::Tls),
        // A frame begins with its length, and the first one is short.
        [0, ..] => None,
        _ => Some(Protocol::Other),
    }
}
