//! Simulates DNS, and the IP addresses of the machines.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use palisade_host::dns::{NameService, OnAnswer};

use super::network::Network;
use super::socket::{ip_address, split};

/// How all lookups behave.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Dns {
    pub(crate) delay: Duration,
    pub(crate) fails: bool,
}

#[derive(Default)]
pub(super) struct Names {
    dns: Dns,
    addresses: BTreeMap<String, IpAddr>,
}

impl Names {
    fn address_of(&mut self, machine: &str) -> IpAddr {
        *self.addresses.entry(machine.to_owned()).or_insert_with(|| ip_address(machine).into())
    }

    /// Returns an empty name if nobody has the address, so that packets to it are lost.
    pub(super) fn machine_at(&self, address: IpAddr) -> String {
        let owner = self.addresses.iter().find(|(_, owned)| **owned == address);
        owner.map(|(machine, _)| machine.clone()).unwrap_or_default()
    }
}

impl Network {
    pub(crate) fn set_dns(&self, dns: Dns) {
        self.0.lock().names.dns = dns;
    }

    /// Gives each machine the address of the other one, and updates DNS. Open connections aren't affected.
    pub(crate) fn swap_addresses(&self, first: &str, second: &str) {
        let names = &mut self.0.lock().names;
        let swapped =
            [(first.to_owned(), names.address_of(second)), (second.to_owned(), names.address_of(first))];
        names.addresses.extend(swapped);
    }

    fn answer(&self, address: &str, dns: Dns) -> io::Result<Vec<SocketAddr>> {
        if dns.fails {
            return Err(io::Error::other("the name server has failed"));
        }
        let (machine, port) = split(address)?;
        Ok(vec![(self.0.lock().names.address_of(machine), port).into()])
    }
}

impl NameService for Network {
    fn look_up(&self, address: &str, on_answer: OnAnswer) {
        let dns = self.0.lock().names.dns;
        // A slow answer can be out of date when it arrives.
        let answer = self.answer(address, dns);
        if dns.delay.is_zero() {
            return on_answer(answer);
        }
        tokio::spawn(async move {
            tokio::time::sleep(dns.delay).await;
            on_answer(answer);
        });
    }
}
