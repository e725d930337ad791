//! Finds ports on 127.0.0.1 for servers that can't choose their own.

use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;

/// The system takes the ports of outgoing connections from a higher range. A connection could get one of those while its server
/// is down.
const PORTS: Range<u16> = 30_000..32_000;

/// Returns ports that are free now. Tests that start at the same time begin their search at different ones.
pub(crate) fn free_ports<const COUNT: usize>() -> [u16; COUNT] {
    let skipped = std::process::id() as usize % PORTS.len() * COUNT;
    let candidates = PORTS.cycle().skip(skipped).take(PORTS.len());
    let mut free = candidates.filter(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok());
    std::array::from_fn(|_| free.next().expect("a port is free"))
}
