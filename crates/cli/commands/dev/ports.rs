//! Finds ports for the nodes of the demo and of a private cluster.

use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;

use anyhow::ensure;

/// The system takes the ports of outgoing connections from a higher range. A connection could get one of those before its node
/// listens there.
const PORTS: Range<u16> = 20_000..30_000;
/// Each of the three nodes has a port for clients and one for peers.
const COUNT: usize = 6;

/// Returns the client and the peer address of each node, with ports that are free now.
pub(crate) fn addresses() -> anyhow::Result<Vec<(String, String)>> {
    // Clusters that start at the same time begin their search at different ports.
    let skipped = std::process::id() as usize % PORTS.len() * COUNT;
    let candidates = PORTS.cycle().skip(skipped).take(PORTS.len());
    let free = candidates.filter(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok());
    let found: Vec<String> = free.take(COUNT).map(|port| format!("127.0.0.1:{port}")).collect();
    ensure!(
        found.len() == COUNT,
        "could not find {COUNT} free ports from {} to {}",
        PORTS.start,
        PORTS.end - 1
    );
    Ok(found.chunks(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect())
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    /// Linux takes the ports of outgoing connections from here on by default, and other systems from higher ones.
    const FIRST_OUTGOING_PORT: u16 = 32_768;

    fn all_addresses() -> Vec<SocketAddr> {
        let pairs = addresses().expect("there are free ports").into_iter();
        pairs.flat_map(<[String; 2]>::from).map(|text| text.parse().expect("an address")).collect()
    }

    #[test]
    fn ports_are_free_and_safe_from_outgoing_connections() {
        let listener = all_addresses().into_iter().find_map(|address| TcpListener::bind(address).ok());
        let listener = listener.expect("a port is free");
        let busy = listener.local_addr().expect("the listener has an address");
        let found = all_addresses();
        assert!(!found.contains(&busy), "{found:?}");
        assert!(found.iter().all(|address| address.port() < FIRST_OUTGOING_PORT), "{found:?}");
    }
}
