//! Reads and writes `cluster.key`, which is a small JSON document.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::Path;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use palisade_core::ids::KeyId;
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;
use zeroize::{Zeroize, Zeroizing};

use super::cluster_key::ClusterKey;
use super::error::KeyError;
use super::secret::{Secret, SecretBytes};
use crate::security::signer::RetiredKey;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    cluster_id: String,
    created: String,
    /// The first key issues certificates, access tokens and sequencers. A second one exists only during a rotation.
    keys: Vec<Entry>,
    /// Ed25519 keys in base64url that only verify sequencers, by their ID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    imported_public_keys: BTreeMap<KeyId, String>,
    /// Nodes of the release 4b18279 and earlier refuse a file with this field.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    retired_public_keys: Vec<RetiredEntry>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct RetiredEntry {
    id: KeyId,
    /// An Ed25519 key in base64url.
    public: String,
    retired_at: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    /// The key ID. It is derived from the secret and the cluster ID, so it also serves as their checksum.
    id: String,
    /// 1 for the first key of a cluster. Each rotation adds 1.
    number: u32,
    /// 32 bytes in base64url.
    secret: String,
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.secret.zeroize();
    }
}

impl ClusterKey {
    /// Reads a key file. Fails if users other than the owner and the group have access to it.
    pub fn read(path: &Path) -> Result<Self, KeyError> {
        Self::parse(&read_private(path)?, path)
    }

    /// Parses the content of the file at `path`. Errors never quote the content.
    pub fn parse(text: &str, path: &Path) -> Result<Self, KeyError> {
        let malformed = |why| KeyError::Malformed { path: path.to_owned(), why };
        let document: Document = serde_json::from_str(text).map_err(|_| malformed(why_unreadable(text)))?;
        let cluster = document.cluster_id.parse().map_err(malformed)?;
        let secret = |entry: &Entry| {
            let mut bytes = SecretBytes::default();
            let length = URL_SAFE_NO_PAD.decode_slice(&entry.secret, &mut *bytes);
            let secret = Secret::new(cluster, entry.number, bytes);
            let is_intact = length == Ok(32) && secret.id == entry.id;
            is_intact.then(|| Arc::new(secret)).ok_or_else(|| malformed("a key doesn't match its ID"))
        };
        let (issuing, other) = match document.keys.as_slice() {
            [only] => (secret(only)?, None),
            [first, second] if first.number != second.number => (secret(first)?, Some(secret(second)?)),
            _ => return Err(malformed("it must have one key, or two keys with different numbers")),
        };
        let public_key = |text: String| {
            let public = URL_SAFE_NO_PAD.decode(text).ok().and_then(|bytes| <[u8; 32]>::try_from(bytes).ok());
            public.ok_or_else(|| malformed("a public key doesn't have 32 bytes"))
        };
        let imported =
            document.imported_public_keys.into_iter().map(|(id, text)| Ok((id, public_key(text)?)));
        let imported = imported.collect::<Result<_, KeyError>>()?;
        let retired = document.retired_public_keys.into_iter().map(|entry| {
            Ok(RetiredKey { id: entry.id, public: public_key(entry.public)?, retired_at: entry.retired_at })
        });
        let retired = retired.collect::<Result<_, KeyError>>()?;
        Ok(Self { cluster, created: document.created, issuing, other, imported, retired })
    }

    /// Writes a new file that only its owner can read. Fails if the file exists.
    pub fn create(&self, path: &Path) -> Result<(), KeyError> {
        let written = self.write(path, |new| Ok(new.persist_noclobber(path)?));
        written.map_err(|source| match source.kind() {
            io::ErrorKind::AlreadyExists => KeyError::Exists(path.to_owned()),
            _ => KeyError::Write { path: path.to_owned(), source },
        })
    }

    /// Replaces a file atomically. It keeps its owner, group and mode, so that the node can still read it.
    pub fn replace(&self, path: &Path) -> Result<(), KeyError> {
        let written = fs::canonicalize(path).and_then(|path| {
            self.write(&path, |new| {
                let old = fs::metadata(&path)?;
                fchown(&new, Some(old.uid()), Some(old.gid()))?;
                new.as_file().set_permissions(old.permissions())?;
                Ok(new.persist(&path)?)
            })
        });
        written.map_err(|source| KeyError::Write { path: path.to_owned(), source })
    }

    /// Writes the content of a key file.
    pub fn write_to(&self, mut to: impl Write) -> io::Result<()> {
        let entry = |secret: &Secret| Entry {
            id: secret.id.clone(),
            number: secret.number,
            secret: URL_SAFE_NO_PAD.encode(secret.bytes.as_slice()),
        };
        let keys = self.secrets().map(entry).collect();
        let imported = self.imported.iter().map(|(id, public)| (id.clone(), URL_SAFE_NO_PAD.encode(public)));
        let retired = self.retired.iter().map(|key| RetiredEntry {
            id: key.id.clone(),
            public: URL_SAFE_NO_PAD.encode(key.public),
            retired_at: key.retired_at,
        });
        let document = Document {
            cluster_id: self.cluster.to_string(),
            created: self.created.clone(),
            keys,
            imported_public_keys: imported.collect(),
            retired_public_keys: retired.collect(),
        };
        serde_json::to_writer_pretty(&mut to, &document)?;
        to.write_all(b"\n")
    }

    /// Writes a temporary file, which `rename` moves to `path`. Both steps are on disk when this returns.
    fn write(&self, path: &Path, rename: impl FnOnce(NamedTempFile) -> io::Result<File>) -> io::Result<()> {
        let directory =
            path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let mut new = NamedTempFile::new_in(directory)?;
        self.write_to(&mut new)?;
        new.as_file().sync_all()?;
        rename(new)?;
        File::open(directory)?.sync_all()
    }
}

/// Says what a text is instead of a cluster key.
fn why_unreadable(text: &str) -> &'static str {
    if text.trim().is_empty() {
        "it is empty"
    } else if text.contains("-----BEGIN ") {
        "it is a PEM file, such as a TLS key or certificate"
    } else if text.contains("\"endpoints\"") {
        "it is a context"
    } else {
        "it is incomplete or has another format"
    }
}

/// Reads a file with a secret. Fails if users other than the owner and the group have access to it. The group may have
/// access, because Kubernetes mounts secrets that way.
pub(crate) fn read_private(path: &Path) -> Result<Zeroizing<String>, KeyError> {
    let text = Zeroizing::new(read_public(path)?);
    let metadata = fs::metadata(path).map_err(|source| KeyError::Read { path: path.to_owned(), source })?;
    let mode = metadata.mode() & 0o7777;
    if mode & 0o007 != 0 {
        return Err(KeyError::Exposed { path: path.to_owned(), mode });
    }
    Ok(text)
}

/// Reads a file without checking its permissions.
pub(crate) fn read_public(path: &Path) -> Result<String, KeyError> {
    palisade_host::input::read_text(path).map_err(|source| KeyError::Read { path: path.to_owned(), source })
}
