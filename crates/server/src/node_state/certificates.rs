//! Reads the admin's certificates for one port, and keeps a working certificate if its replacement wouldn't work.
//!
//! Open connections survive a bad certificate. Without these checks, it would show only when nodes or clients reconnect.

use std::path::{Path, PathBuf};

use palisade_host::host_of;
use palisade_host::tls::{Certificate, PortSettings, TlsError, has_private_key};
use zeroize::Zeroizing;

use crate::config::ServerConfig;
use crate::security::keys::{Expiry, KeyError, read_private, read_public};

#[derive(Clone, PartialEq, Eq)]
pub(super) enum Port {
    /// Clients connect to this host, if it is known.
    Clients(Option<String>),
    /// The port of the node with this name.
    Peers(String),
}

/// The certificates that a port uses.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Certificates {
    port: Port,
    directory: PathBuf,
    files: Files,
    /// Whether this certificate or an earlier one has passed the verification. If not, the other side may trust other authorities
    /// than those in `ca.crt`, and a failed verification says nothing about a renewal.
    was_verified: bool,
}

/// The contents of a directory, in PEM format.
#[derive(Clone, PartialEq, Eq)]
struct Files {
    chain: String,
    key: Zeroizing<String>,
    authorities: String,
}

impl Files {
    /// Reads the three files. They have the same names as in a TLS secret of Kubernetes.
    fn read(directory: &Path) -> Result<Self, KeyError> {
        Ok(Self {
            chain: read_public(&directory.join("tls.crt"))?,
            key: read_private(&directory.join("tls.key"))?,
            authorities: read_public(&directory.join("ca.crt"))?,
        })
    }
}

impl Port {
    pub(super) fn for_clients(config: &ServerConfig) -> Self {
        Self::Clients(Some(host_of(config.advertise.as_ref().unwrap_or(&config.listen)).to_owned()))
    }
}

impl Certificates {
    /// Reads the files at the start of a node. A certificate needn't pass the verification then, because there is no other.
    pub(super) fn open(port: Port, directory: &Path) -> Result<Self, KeyError> {
        let files = Files::read(directory)?;
        let mut opened = Self { port, directory: directory.to_owned(), files, was_verified: false };
        // Clients that expect another name than the advertised one can work, too.
        if matches!(opened.port, Port::Clients(_)) && opened.verify(&opened.settings()?).is_err() {
            opened.port = Port::Clients(None);
        }
        opened.was_verified = opened.verify(&opened.settings()?).is_ok();
        Ok(opened)
    }

    /// Reads the files again. Returns what the port should use now, and what is wrong.
    pub(super) fn reload(&self) -> (Self, Option<String>) {
        let directory = self.directory.display();
        match self.replacement() {
            Ok(new) => {
                let fault = new.fault();
                (new, fault)
            }
            Err(why) => {
                let fault = format!(
                    "could not load the certificate in {directory}, so the previous one stays in use ({why})"
                );
                (self.with_new_authorities().unwrap_or_else(|| self.clone()), Some(fault))
            }
        }
    }

    fn replacement(&self) -> Result<Self, String> {
        let files = Files::read(&self.directory).map_err(|error| error.to_string())?;
        let mut new = Self { files, ..self.clone() };
        if new.files == self.files {
            return Ok(new);
        }
        let settings = new.tls_settings().map_err(|error| error.to_string())?;
        let verified = new.verify(&settings);
        new.was_verified |= verified.is_ok();
        if new.files.chain != self.files.chain && self.was_verified {
            verified?;
            self.check_prefix(&settings)?;
        }
        Ok(new)
    }

    /// The other nodes would reject another prefix, and this node would reject theirs.
    fn check_prefix(&self, new: &PortSettings) -> Result<(), String> {
        let current = self.tls_settings().map_err(|error| error.to_string())?;
        match current.node_prefix().filter(|prefix| Some(*prefix) != new.node_prefix()) {
            Some(prefix) => {
                Err(format!("its URI doesn't begin with {prefix}, as those of the other nodes do"))
            }
            None => Ok(()),
        }
    }

    /// A bad certificate must not keep a stolen authority trusted.
    fn with_new_authorities(&self) -> Option<Self> {
        let mut new = self.clone();
        new.files.authorities = read_public(&self.directory.join("ca.crt")).ok()?;
        new.tls_settings().is_ok().then_some(new)
    }

    /// Says why peers would reject the certificate that is in use. Clients often trust other authorities than the node does.
    pub(super) fn fault(&self) -> Option<String> {
        let why =
            self.verify(&self.tls_settings().ok()?).err().filter(|_| matches!(self.port, Port::Peers(_)))?;
        Some(format!(
            "peers with the same ca.crt reject the certificate in {} ({why})",
            self.directory.display()
        ))
    }

    fn verify(&self, settings: &PortSettings) -> Result<(), String> {
        let host = match &self.port {
            Port::Clients(host) => host.as_deref(),
            Port::Peers(_) => None,
        };
        settings.verify(host)
    }

    pub(super) fn settings(&self) -> Result<PortSettings, KeyError> {
        self.tls_settings()
            .map_err(|source| KeyError::Directory { directory: self.directory.clone(), source })
    }

    fn tls_settings(&self) -> Result<PortSettings, TlsError> {
        let Files { chain, key, authorities } = &self.files;
        let own = Certificate::from_pem(chain, key)?;
        match &self.port {
            Port::Clients(_) => PortSettings::for_clients(own, Some(authorities)),
            Port::Peers(name) => PortSettings::for_peers(own, authorities, name),
        }
    }

    pub(super) fn authorities(&self) -> &str {
        &self.files.authorities
    }

    pub(super) fn expiry(&self) -> Option<Expiry> {
        Expiry::of_folder(&self.directory, &self.files.chain, &self.files.authorities)
    }

    pub(super) fn warn_of_private_key(&self) {
        if has_private_key(&self.files.authorities) {
            let file = self.directory.join("ca.crt");
            tracing::warn!(file = %file.display(), "this file has a private key, which the node ignores; remove the key from it");
        }
    }
}
