//! Keeps the cluster key and the certificates of a running node, and reads their files again when they change.
//!
//! Each port uses the certificates in the directory that the admin has named, or else certificates that are derived from the
//! cluster key. The key and the two directories are reloaded independently. If one is invalid, the node reports that and continues
//! with what it has.

use std::sync::Arc;
use std::time::Duration;

use palisade_core::ids::{ClusterId, WallTime};
use palisade_host::tls::{NODE_NAME, PortSettings, PortTls, certificates_of};
use palisade_host::{SharedClock, SharedNet, host_of};
use palisade_raft::PeerKeys;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use zeroize::Zeroizing;

use super::certificates::{Certificates, Port};
use crate::config::{KeySource, ServerConfig};
use crate::security::keys::{ClusterKey, Expiry, KeyError, read_private};
use crate::security::signer::KeySet;

/// Time between two checks whether a file has changed.
const RELOAD_EVERY: Duration = Duration::from_secs(2);
/// A certificate that expires is logged once in this time, in microseconds: a day.
const REMIND_EVERY: u64 = 86_400_000_000;

/// The keys and certificates that the node uses at the moment.
pub(crate) struct Keyring {
    pub(crate) config: Arc<ServerConfig>,
    current: watch::Sender<Loaded>,
    faults: Mutex<Faults>,
    /// The TLS settings of the client port. `None` with `--insecure`.
    pub(crate) client_port: Option<PortTls>,
    /// The TLS settings of the peer port. `None` with `--insecure`.
    pub(crate) peer_port: Option<PortTls>,
}

/// What is wrong with the files on the disk.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Faults {
    pub(crate) key: Option<String>,
    pub(crate) certificates: Vec<String>,
}

/// The files that are in use, and what was computed from them.
pub(crate) struct Loaded {
    files: Files,
    key: Option<Arc<ClusterKey>>,
    public_keys: Arc<KeySet>,
    client_authority: Option<String>,
    expiry: Option<Expiry>,
    /// When this node has switched to the key that signs now. `None` if it has started with that key.
    switched_at: Option<Instant>,
}

/// The contents of the files. `None` means that the configuration doesn't name the file or directory.
#[derive(Clone, PartialEq, Eq)]
struct Files {
    key: Option<Zeroizing<String>>,
    client_port: Option<Certificates>,
    peer_port: Option<Certificates>,
}

impl Keyring {
    pub(crate) fn open(config: Arc<ServerConfig>) -> Result<Self, KeyError> {
        let loaded = Loaded::new(&config, Files::read(&config)?)?;
        let (client_port, peer_port) = loaded.ports(&config)?.unzip();
        let certificates = loaded.files.certificates().filter_map(Certificates::fault).collect();
        let keyring = Self {
            config,
            current: watch::Sender::new(loaded),
            faults: Mutex::default(),
            client_port: client_port.map(PortTls::new),
            peer_port: peer_port.map(PortTls::new),
        };
        keyring.report(Faults { key: None, certificates });
        Ok(keyring)
    }

    pub(crate) fn faults(&self) -> Faults {
        self.faults.lock().clone()
    }

    /// Returns `None` if the node runs without a key.
    pub(crate) fn key(&self) -> Option<Arc<ClusterKey>> {
        self.current.borrow().key.clone()
    }

    /// Returns the keys that verify sequencers.
    pub(crate) fn public_keys(&self) -> Arc<KeySet> {
        self.current.borrow().public_keys.clone()
    }

    /// Returns whether this node has begun to sign with another key within this time.
    pub(crate) fn has_switched_within(&self, time: Duration) -> bool {
        self.current.borrow().switched_at.is_some_and(|at| at.elapsed() < time)
    }

    /// Returns the authority that clients must trust, in PEM format. `None` with `--insecure`.
    pub(crate) fn client_authority(&self) -> Option<String> {
        self.current.borrow().client_authority.clone()
    }

    /// Says which certificate expires soon or has expired, if any.
    pub(crate) fn expiry_problem(&self, now: WallTime) -> Option<String> {
        self.current.borrow().expiry.as_ref()?.problem(now)
    }

    /// Returns a receiver that is notified after each change of the key or the certificates.
    pub(crate) fn changes(&self) -> watch::Receiver<Loaded> {
        self.current.subscribe()
    }

    /// Fails if the key belongs to a different cluster than the node's data. `recorded` is the cluster ID in this data, and
    /// `None` before the bootstrap.
    pub(crate) fn check_cluster(&self, recorded: Option<ClusterId>) -> Result<(), KeyError> {
        self.current.borrow().check_cluster(recorded)
    }

    /// Reloads the files whenever they change. Returns only if the configuration names no files, or if a reload panics.
    pub(crate) async fn follow_files(self: Arc<Self>, clock: SharedClock) {
        if self.current.borrow().files == (Files { key: None, client_port: None, peer_port: None }) {
            return;
        }
        let mut last_reminder = None;
        loop {
            let now = WallTime(clock.wall_micros());
            let reminder = self.expiry_problem(now).map(|problem| (problem, now.0 / REMIND_EVERY));
            if let Some((problem, _)) = reminder.as_ref().filter(|_| reminder != last_reminder) {
                tracing::warn!("{problem}; replace the file");
            }
            last_reminder = reminder;
            tokio::time::sleep(RELOAD_EVERY).await;
            let keyring = self.clone();
            // Read the files on another thread, because a slow file system must not delay Raft's heartbeats.
            let Ok(faults) = tokio::task::spawn_blocking(move || keyring.reload()).await else { return };
            self.report(faults);
        }
    }

    /// Logs each fault once, and not again at every check.
    fn report(&self, faults: Faults) {
        let before = std::mem::replace(&mut *self.faults.lock(), faults.clone());
        if let Some(why) = faults.key.filter(|why| Some(why) != before.key.as_ref()) {
            tracing::warn!(why, "could not load a changed key, so the previous one stays in use");
        }
        for fault in faults.certificates.iter().filter(|fault| !before.certificates.contains(fault)) {
            tracing::warn!("{fault}");
        }
    }

    fn reload(&self) -> Faults {
        let mut files = self.current.borrow().files.clone();
        let mut certificates = Vec::new();
        for port in [&mut files.client_port, &mut files.peer_port].into_iter().flatten() {
            let (reloaded, fault) = port.reload();
            *port = reloaded;
            certificates.extend(fault);
        }
        let with_new_key = read_key(&self.config).and_then(|key| self.load(Files { key, ..files.clone() }));
        if with_new_key.is_err() {
            certificates.extend(self.load(files).err().map(|error| error.to_string()));
        }
        // Both ports can use the same directory.
        certificates.dedup();
        Faults { key: with_new_key.err().map(|error| error.to_string()), certificates }
    }

    fn load(&self, files: Files) -> Result<(), KeyError> {
        if files == self.current.borrow().files {
            return Ok(());
        }
        let mut loaded = Loaded::new(&self.config, files)?;
        loaded.switched_at = self.current.borrow().switch_time_of(&loaded);
        loaded.check_cluster(self.key().map(|key| key.cluster_id()))?;
        if loaded.key.as_ref().zip(self.key()).is_some_and(|(new, current)| new.is_retired_by(&current)) {
            return Err(KeyError::Retired);
        }
        if let (Some((clients, peers)), Some(client_port), Some(peer_port)) =
            (loaded.ports(&self.config)?, &self.client_port, &self.peer_port)
        {
            client_port.replace(clients);
            peer_port.replace(peers);
        }
        let keys = loaded.key.as_ref().map(|key| key.key_ids().join(","));
        self.current.send_replace(loaded);
        tracing::info!(keys, "loaded a changed key or certificate");
        Ok(())
    }
}

impl PeerKeys for Keyring {
    fn secure(&self, net: SharedNet, name: Option<&str>) -> SharedNet {
        match &self.peer_port {
            Some(tls) => tls.to_peer(net, name),
            None => net,
        }
    }

    fn proof(&self) -> Option<String> {
        // The proof shows peers that this node has the cluster key. Without TLS, everyone could read and reuse it.
        self.key().filter(|_| !self.config.insecure).map(|key| key.node_proof(self.config.name.as_str()))
    }

    fn is_proof_of(&self, name: &str, proof: &str) -> bool {
        self.key().is_some_and(|key| key.is_node_proof(name, proof))
    }

    fn key_ids(&self) -> Vec<String> {
        self.key().map(|key| key.key_ids()).unwrap_or_default()
    }
}

impl Loaded {
    fn new(config: &ServerConfig, files: Files) -> Result<Self, KeyError> {
        let key = match (&config.key, &files.key) {
            (Some(KeySource::File(path)), Some(text)) => {
                Some(Arc::new(ClusterKey::parse(text, path).map_err(|error| error.in_option("--key"))?))
            }
            (Some(KeySource::Fixed(key)), _) => Some(key.clone()),
            (Some(KeySource::File(_)), None) | (None, _) => None,
        };
        let client_authority = match &files.client_port {
            _ if config.insecure => None,
            Some(files) => Some(certificates_of(files.authorities())),
            None => key.as_ref().map(|key| key.authority()),
        };
        let public_keys = Arc::new(key.as_ref().map(|key| key.public_keys()).unwrap_or_default());
        files.certificates().for_each(Certificates::warn_of_private_key);
        let expiry = files.certificates().filter_map(Certificates::expiry).min();
        Ok(Self { files, key, public_keys, client_authority, expiry, switched_at: None })
    }

    /// Returns `switched_at` for the files that replace these.
    fn switch_time_of(&self, next: &Self) -> Option<Instant> {
        let signing = |loaded: &Self| loaded.key.as_ref().and_then(|key| key.key_ids().into_iter().next());
        if signing(self) == signing(next) { self.switched_at } else { Some(Instant::now()) }
    }

    fn check_cluster(&self, expected: Option<ClusterId>) -> Result<(), KeyError> {
        match self.key.as_ref().map(|key| key.cluster_id()).zip(expected) {
            Some((key, node)) if key != node => Err(KeyError::OtherCluster { key, node }.in_option("--key")),
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the settings of the client port and of the peer port, or `None` with `--insecure`.
    fn ports(&self, config: &ServerConfig) -> Result<Option<(PortSettings, PortSettings)>, KeyError> {
        // `ServerConfig::check` has made sure that only an insecure node lacks the key.
        let Some(key) = self.key.as_ref().filter(|_| !config.insecure) else { return Ok(None) };
        let name = config.name.as_str();
        let clients = match &self.files.client_port {
            Some(certificates) => certificates.settings()?,
            None => PortSettings::for_clients(key.client_port_certificate(hosts(config))?, None)?,
        };
        let peers = match &self.files.peer_port {
            Some(certificates) => certificates.settings()?,
            None => {
                PortSettings::for_peers(key.peer_certificate(&config.name)?, &key.peer_authorities(), name)?
            }
        };
        Ok(Some((clients, peers)))
    }
}

/// Returns the DNS names and IP addresses under which clients may know this node.
fn hosts(config: &ServerConfig) -> Vec<String> {
    let addresses = [config.peer_address(), &config.listen].into_iter().chain(config.advertise.as_deref());
    let mut hosts = vec![NODE_NAME, "localhost", "127.0.0.1", "::1"];
    hosts.extend(addresses.map(host_of));
    hosts.extend(config.tls_names.iter().map(String::as_str));
    hosts.sort_unstable();
    hosts.dedup();
    hosts.into_iter().map(str::to_owned).collect()
}

impl Files {
    fn read(config: &ServerConfig) -> Result<Self, KeyError> {
        let open = |option, port, directory: Option<_>| {
            directory
                .map(|path| Certificates::open(port, path).map_err(|error| error.in_option(option)))
                .transpose()
        };
        Ok(Self {
            key: read_key(config)?,
            client_port: open("--tls", Port::for_clients(config), config.tls.as_deref())?,
            peer_port: open("--peer-tls", Port::Peers(config.name.to_string()), config.peer_tls.as_deref())?,
        })
    }

    fn certificates(&self) -> impl Iterator<Item = &Certificates> {
        self.client_port.iter().chain(&self.peer_port)
    }
}

fn read_key(config: &ServerConfig) -> Result<Option<Zeroizing<String>>, KeyError> {
    match &config.key {
        Some(KeySource::File(path)) => read_private(path).map(Some).map_err(|error| error.in_option("--key")),
        Some(KeySource::Fixed(_)) | None => Ok(None),
    }
}
