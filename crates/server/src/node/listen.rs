//! Opens a node's ports, with errors that name the configured address.

use std::io;
use std::net::SocketAddr;

use palisade_host::Host;

use super::error::NodeError;

pub(crate) async fn listen(
    host: &Host,
    address: &str,
) -> Result<Box<dyn palisade_host::Listener>, NodeError> {
    let listener = host.net.listen(address).await;
    listener.map_err(|source| NodeError::Listen { address: address.to_owned(), source })
}

/// Converts the result of a listener's `local_addr`. `address` is the configured address, for the error message.
pub(crate) fn bound_address(address: &str, found: io::Result<SocketAddr>) -> Result<SocketAddr, NodeError> {
    found.map_err(|source| NodeError::Listen { address: address.to_owned(), source })
}
