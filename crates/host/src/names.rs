//! Finds the hosts and users that only a module of the system's name service knows, such as `mdns4`, `myhostname` or `sss`.
//!
//! A static program can't load these modules, so its glibc only reads the files in `/etc` and asks DNS. For a name that it
//! doesn't find there, this module runs the system's `getent`. In other programs, it does nothing.

use std::io::{self, Read};
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::mpsc;

use crate::dns::{NameService, OnAnswer};
use crate::net::host_of;

const HAS_STATIC_GLIBC: bool = cfg!(all(target_env = "gnu", target_feature = "crt-static"));

/// Returns `host:port` in a form that this program can connect to. That is `address` itself, unless only a module knows its host.
pub async fn reachable(address: &str) -> String {
    match host_from_modules(host_of(address)).await.zip(port_of(address)) {
        Some(found) => SocketAddr::from(found).to_string(),
        None => address.to_owned(),
    }
}

/// Returns the addresses of `host:port`. It takes as long as the system's resolver does.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    Ok(tokio::net::lookup_host(reachable(address).await).await?.collect())
}

/// Returns the address of a host if only a module knows it.
pub async fn host_from_modules(host: &str) -> Option<IpAddr> {
    if host.parse::<IpAddr>().is_ok() || !misses_modules("hosts") {
        return None;
    }
    if tokio::net::lookup_host((host, 0)).await.is_ok() {
        return None;
    }
    let host = host.to_owned();
    tokio::task::spawn_blocking(move || host_from_getent(&host)).await.ok()?
}

fn host_from_getent(host: &str) -> Option<IpAddr> {
    getent("ahosts", host)?.split_whitespace().next()?.parse().ok()
}

/// The system's resolver. Each lookup gets a thread, so it doesn't depend on any runtime, and doesn't delay a shutdown.
pub(crate) struct SystemNames;

impl NameService for SystemNames {
    fn look_up(&self, address: &str, on_answer: OnAnswer) {
        let address = address.to_owned();
        // The callback is passed on afterwards, because it is also needed if the thread can't start.
        let (sender, receiver) = mpsc::sync_channel::<OnAnswer>(1);
        let work = move || receiver.recv().map(|on_answer| on_answer(look_up_blocking(&address)));
        match std::thread::Builder::new().name("dns".to_owned()).spawn(work) {
            Ok(_) => drop(sender.send(on_answer)),
            Err(error) => on_answer(Err(error)),
        }
    }
}

fn look_up_blocking(address: &str) -> io::Result<Vec<SocketAddr>> {
    address.to_socket_addrs().map(Vec::from_iter).or_else(|error| {
        let host = misses_modules("hosts").then(|| host_from_getent(host_of(address))).flatten();
        host.zip(port_of(address)).map(|found| vec![found.into()]).ok_or(error)
    })
}

fn port_of(address: &str) -> Option<u16> {
    address.rsplit_once(':')?.1.parse().ok()
}

/// The user of this process.
#[derive(Debug)]
pub struct User {
    pub name: String,
    pub home: PathBuf,
}

/// Returns the user of this process. Call it only if the usual look-up has failed, because it starts a process.
pub fn user_from_modules() -> Option<User> {
    if !misses_modules("passwd") {
        return None;
    }
    let line = getent("passwd", &rustix::process::geteuid().as_raw().to_string())?;
    match line.split(':').collect::<Vec<_>>()[..] {
        [name, _, _, _, _, home, _] => Some(User { name: name.to_owned(), home: home.into() }),
        _ => None,
    }
}

/// Returns whether the system uses a module for this database that this program can't load.
fn misses_modules(database: &str) -> bool {
    HAS_STATIC_GLIBC
        && std::fs::read_to_string("/etc/nsswitch.conf").is_ok_and(|text| names_module(&text, database))
}

fn names_module(nsswitch: &str, database: &str) -> bool {
    let lines = nsswitch.lines().filter_map(|line| line.split('#').next()?.split_once(':'));
    let mut words =
        lines.filter(|(name, _)| name.trim() == database).flat_map(|(_, sources)| sources.split_whitespace());
    // Words such as `[NOTFOUND=return]` are actions.
    words.any(|word| !matches!(word, "files" | "dns") && !word.contains(['[', '=', ']']))
}

fn getent(database: &str, key: &str) -> Option<String> {
    let mut command = Command::new("getent");
    command.args(["--", database, key]).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.spawn().ok()?;
    let mut text = String::new();
    let read = child.stdout.take().map(|mut stdout| stdout.read_to_string(&mut text));
    // `palisade lock` reaps all children that it doesn't know, so the exit status may be gone.
    let _ = child.wait();
    read?.ok().map(|_| text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_other_sources_than_files_and_dns_are_modules() {
        let text = "passwd: files sss\n# hosts: files wins\nhosts:\tfiles [ NOTFOUND=continue ] dns # mdns\n";
        assert!(names_module(text, "passwd"));
        assert!(!names_module(text, "hosts"));
        assert!(names_module("hosts: files mdns4_minimal [NOTFOUND=return] dns", "hosts"));
    }
}
