//! Keeps connections possible while DNS is slow or down.
//!
//! Every new connection asks for a lookup, so a name whose address changes is followed at once. The lookup runs in the
//! background and outlives the connection attempt, which means that a late answer serves the next attempt. If the answer isn't
//! prompt, the connection uses the last good addresses instead.
//!
//! A remembered address may have been reassigned. Callers that can't rely on TLS or their own protocol to notice that use
//! [`resolve`], which also says how fresh the addresses are.

mod name;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use self::name::Name;
use crate::net::{BoxFuture, BoxedIo, Listener, Net, SharedNet, TcpNet, host_of};

/// A connection tries the next address of its host after this time.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(1);
/// Beyond this many names, the one whose last lookup is oldest is forgotten.
const NAMES_MAX: usize = 1_024;

/// Receives the result of a lookup, on any thread.
pub type OnAnswer = Box<dyn FnOnce(io::Result<Vec<SocketAddr>>) + Send>;

/// The source of addresses: the system's resolver, or a simulated one.
pub trait NameService: Send + Sync {
    /// Starts to look up `host:port` without blocking. It must call `on_answer` eventually.
    fn look_up(&self, address: &str, on_answer: OnAnswer);
}

/// How far addresses can be trusted to still belong to their name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Freshness {
    /// The last good answer, of any age.
    Remembered,
    /// No older than an entry in a typical DNS cache, and no lookup has failed since.
    Recent,
    /// DNS has just given this answer.
    Current,
}

/// The result of [`resolve`].
pub struct Resolved {
    /// Connects to the addresses that were found, without another lookup.
    pub net: SharedNet,
    pub freshness: Freshness,
}

/// Finds addresses for `host:port` that are at least as fresh as `needed`. The caller must set a timeout.
pub async fn resolve(net: &SharedNet, address: &str, needed: Freshness) -> io::Result<Resolved> {
    match net.resolver() {
        Some(resolver) => resolver.resolve(address, needed).await,
        None => Ok(Resolved { net: net.clone(), freshness: Freshness::Current }),
    }
}

/// Starts a lookup unless one has begun within `interval`, so that the addresses are known before they are needed.
pub fn prefetch(net: &SharedNet, address: &str, interval: Duration) {
    let Some(resolver) = net.resolver() else { return };
    let Some(name) = resolver.name(address) else { return };
    let is_due = name.borrow().asked_at.is_none_or(|at| at.elapsed() >= interval);
    if is_due {
        resolver.start_lookup(address, &name);
    }
}

/// Makes the next connection to `host:port` try its other addresses first, and returns whether it has any. A frozen node still
/// accepts connections, so only the caller can tell that it has failed.
pub fn avoid(net: &SharedNet, address: &str) -> bool {
    let Some(name) = net.resolver().and_then(|resolver| resolver.name(address)) else { return false };
    name.send_modify(Name::avoid_last_used);
    name.borrow().addresses.len() > 1
}

/// Records that another cluster has answered at an address that DNS hadn't confirmed. If DNS answers after that, the next
/// connection counts as [`Freshness::Current`]. Otherwise a client with slow DNS could never accept that its name now leads to a
/// new cluster.
pub fn note_refusal(net: &SharedNet, address: &str) {
    if let Some(name) = net.resolver().and_then(|resolver| resolver.name(address)) {
        name.send_modify(|name| name.refused_after = name.refused_after.or(Some(name.finished)));
    }
}

/// Returns false for a name that no lookup has resolved yet.
pub fn has_addresses(net: &SharedNet, address: &str) -> bool {
    let name = net.resolver().and_then(|resolver| resolver.name(address));
    name.is_none_or(|name| !name.borrow().addresses.is_empty())
}

/// What is wrong with the lookups of one name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    /// For example, "the DNS lookup of n1.example took 5 s".
    pub text: String,
    /// Whether any lookup has succeeded, so that connections can be attempted.
    pub has_addresses: bool,
}

/// Returns `None` unless the latest lookup of `host:port` has failed or is slow.
pub fn trouble(net: &SharedNet, address: &str) -> Option<Trouble> {
    net.resolver()?.name(address)?.borrow().trouble(host_of(address))
}

/// Adds the trouble with DNS, if there is any, to the reason why a connection to `host:port` has failed.
pub fn explain(net: &SharedNet, address: &str, reason: &str) -> String {
    match trouble(net, address).filter(|trouble| !reason.contains(&trouble.text)) {
        Some(Trouble { text, has_addresses: true }) => format!("{reason}, and {text}"),
        Some(Trouble { text, has_addresses: false }) => text,
        None => reason.to_owned(),
    }
}

/// A network that remembers the addresses of host names.
pub struct Resolver {
    net: SharedNet,
    service: Box<dyn NameService>,
    /// By `host:port`.
    names: Mutex<BTreeMap<String, watch::Sender<Name>>>,
}

impl Resolver {
    /// Wraps `net`, which then only connects to IP addresses.
    pub fn new(net: SharedNet, service: impl NameService + 'static) -> Self {
        Self { net, service: Box::new(service), names: Mutex::default() }
    }

    /// Returns the real network. All its users in a process share their lookups.
    pub(crate) fn system() -> SharedNet {
        static SYSTEM: LazyLock<SharedNet> =
            LazyLock::new(|| Arc::new(Resolver::new(Arc::new(TcpNet), crate::names::SystemNames)));
        SYSTEM.clone()
    }

    /// Returns `None` for an IP address.
    fn name(&self, address: &str) -> Option<watch::Sender<Name>> {
        if address.parse::<SocketAddr>().is_ok() {
            return None;
        }
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        if names.len() >= NAMES_MAX && !names.contains_key(address) {
            let oldest = names.iter().min_by_key(|(_, name)| name.borrow().asked_at)?.0.clone();
            names.remove(&oldest);
        }
        Some(names.entry(address.to_owned()).or_default().clone())
    }

    /// Does nothing while a lookup of this name is running.
    fn start_lookup(&self, address: &str, name: &watch::Sender<Name>) {
        if name.send_if_modified(|name| name.begin(Instant::now())) {
            let name = name.clone();
            let on_answer = move |answer| name.send_modify(|name| name.finish(answer, Instant::now()));
            self.service.look_up(address, Box::new(on_answer));
        }
    }

    async fn resolve(&self, address: &str, needed: Freshness) -> io::Result<Resolved> {
        let Some(name) = self.name(address) else {
            return Ok(Resolved { net: self.net.clone(), freshness: Freshness::Current });
        };
        let finished_before = name.borrow().finished;
        self.start_lookup(address, &name);
        let mut changes = name.subscribe();
        let answered = async { drop(changes.wait_for(|name| name.finished > finished_before).await) };
        let deadline = name.borrow().fall_back_at(needed);
        match deadline {
            Some(deadline) => timeout_at(deadline, answered).await.unwrap_or_default(),
            None => answered.await,
        }
        let mut freshness = None;
        name.send_modify(|name| freshness = name.take_freshness(finished_before));
        let known = name.borrow();
        let Some(freshness) = freshness.filter(|found| *found >= needed) else {
            return Err(known.error(host_of(address)));
        };
        let net = Pinned { net: self.net.clone(), addresses: known.addresses_in_order(), name: name.clone() };
        Ok(Resolved { net: Arc::new(net), freshness })
    }
}

impl Net for Resolver {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.net.listen(address)
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedIo>> {
        Box::pin(
            async move { self.resolve(address, Freshness::Remembered).await?.net.connect(address).await },
        )
    }

    fn resolver(&self) -> Option<&Resolver> {
        Some(self)
    }
}

/// Connects to the first of these addresses that accepts, whichever name it is given.
struct Pinned {
    net: SharedNet,
    addresses: Vec<SocketAddr>,
    name: watch::Sender<Name>,
}

impl Pinned {
    async fn connect_to(&self, address: SocketAddr) -> io::Result<BoxedIo> {
        let stream = self.net.connect(&address.to_string()).await?;
        self.name.send_modify(|name| name.connected_to = Some(address));
        Ok(stream)
    }
}

impl Net for Pinned {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.net.listen(address)
    }

    fn connect<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<BoxedIo>> {
        Box::pin(async move {
            let (last, others) = self.addresses.split_last().ok_or(io::ErrorKind::AddrNotAvailable)?;
            for address in others {
                if let Ok(Ok(stream)) = timeout(ADDRESS_TIMEOUT, self.connect_to(*address)).await {
                    return Ok(stream);
                }
            }
            self.connect_to(*last).await
        })
    }
}
