//! The cluster key: it issues and verifies access tokens and certificates, and it is rotated in three steps.
//!
//! The file `cluster.key` has one secret, or two during a rotation. Each secret is also called a key, and has a key ID. In this
//! module, "token" means an access token, never a fencing token.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use palisade_core::ids::{ClusterId, KeyId, NodeName, Principal, WallTime};
use palisade_host::tls::{Certificate, NODE_NAME};
use palisade_host::{Entropy, Host};
use palisade_proto::convert::common::wall_time;
use rcgen::{CertificateParams, SanType};
use ring::hmac;

use super::error::KeyError;
use super::secret::{Secret, SecretBytes};
use crate::security::signer::{KeySet, RetiredKey, Signer};

/// An access token has the form `pal1.PRINCIPAL.GENERATION.MAC`.
const TOKEN_PREFIX: &str = "pal1.";
/// The file keeps this many retired public keys. So a hold can last through a year of weekly rotations.
const RETIRED_MAX: usize = 64;

/// The content of `cluster.key`. Anyone who has it controls the cluster.
#[derive(Clone)]
pub struct ClusterKey {
    pub(super) cluster: ClusterId,
    /// The time when the key was created, in the format of `wall_time`. A bootstrap fails if the clocks of all nodes are more
    /// than a minute behind it.
    pub(super) created: String,
    /// This secret issues all new certificates, access tokens and sequencers.
    pub(super) issuing: Arc<Secret>,
    /// During a rotation, everything that this secret has issued is accepted as well.
    pub(super) other: Option<Arc<Secret>>,
    /// The public keys of sequencers that the cluster has signed before it had this file. The next rotation removes them.
    pub(super) imported: BTreeMap<KeyId, [u8; 32]>,
    /// The public keys that rotations have dropped. The latest comes first.
    pub(super) retired: Vec<RetiredKey>,
}

/// The content of an access token with a valid MAC. The lock table knows whether the token was revoked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenClaims {
    pub principal: Principal,
    pub generation: u64,
    /// The ID of the key that issued the token.
    pub key_id: String,
}

/// The steps of a rotation. Two nodes can work together as long as their files are at most one step apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RotationStep {
    /// Adds a new key. Nodes accept what it issues, but still issue everything with the old key.
    Add,
    /// Lets the new key issue everything. The old key is still accepted.
    Switch,
    /// Removes the old key.
    Drop,
}

impl AsRef<Signer> for ClusterKey {
    fn as_ref(&self) -> &Signer {
        self.signer()
    }
}

impl ClusterKey {
    /// Returns a random key for a new cluster.
    pub fn generate(host: &Host) -> Self {
        let mut cluster = ClusterId::default();
        host.entropy.fill(&mut cluster.0);
        Self::generate_for(cluster, host)
    }

    /// Returns a random key for a cluster that has an ID already.
    pub fn generate_for(cluster: ClusterId, host: &Host) -> Self {
        let created = wall_time(WallTime(host.clock.wall_micros()));
        let issuing = random_secret(cluster, 1, &*host.entropy);
        Self { cluster, created, issuing, other: None, imported: BTreeMap::new(), retired: Vec::new() }
    }

    /// Lets these Ed25519 keys verify sequencers as well, until the next rotation ends.
    pub fn import_public_keys(&mut self, keys: impl IntoIterator<Item = (KeyId, [u8; 32])>) {
        self.imported.extend(keys);
    }

    pub fn cluster_id(&self) -> ClusterId {
        self.cluster
    }

    /// Returns the IDs of the keys in the file. The first one issues, and there is a second one during a rotation.
    pub fn key_ids(&self) -> Vec<String> {
        self.secrets().map(|secret| secret.id.clone()).collect()
    }

    pub(crate) fn has_key(&self, id: &str) -> bool {
        self.secrets().any(|secret| secret.id == id)
    }

    pub(super) fn secrets(&self) -> impl Iterator<Item = &Secret> {
        std::iter::once(&*self.issuing).chain(self.other.as_deref())
    }

    /// Returns the old secret between the steps `Switch` and `Drop` of a rotation, and `None` at all other times.
    fn replaced(&self) -> Option<&Arc<Secret>> {
        self.other.as_ref().filter(|other| other.number < self.issuing.number)
    }

    /// Returns whether this file is from before a rotation that `current` has completed.
    pub(crate) fn is_retired_by(&self, current: &Self) -> bool {
        let is_older = |secret: &Secret| current.secrets().all(|newer| secret.number < newer.number);
        self.created == current.created && self.secrets().all(is_older)
    }

    pub fn next_step(&self) -> RotationStep {
        match (&self.other, self.replaced()) {
            (None, _) => RotationStep::Add,
            (Some(_), None) => RotationStep::Switch,
            (Some(_), Some(_)) => RotationStep::Drop,
        }
    }

    /// Takes the next step of a rotation.
    pub fn rotate(&mut self, entropy: &dyn Entropy) {
        self.other = match self.next_step() {
            RotationStep::Add => {
                Some(random_secret(self.cluster, self.issuing.number.saturating_add(1), entropy))
            }
            RotationStep::Switch => self.other.take().map(|new| std::mem::replace(&mut self.issuing, new)),
            RotationStep::Drop => {
                self.imported.clear();
                None
            }
        };
    }

    /// Like `rotate`, but if the step drops a key, `check` still accepts its sequencers for the grants up to this grant index.
    pub fn rotate_keeping_holders(&mut self, entropy: &dyn Entropy, grant_index: u64) {
        let before = self.public_keys();
        self.rotate(entropy);
        let mut retired = before.retire_missing(&self.public_keys(), grant_index);
        retired.append(&mut self.retired);
        retired.truncate(RETIRED_MAX);
        self.retired = retired;
    }

    /// Returns a copy that has only the oldest secret. Its authority and access tokens work with all nodes, also with those that
    /// are still one step behind in a rotation.
    pub fn oldest(&self) -> Self {
        Self { issuing: self.replaced().unwrap_or(&self.issuing).clone(), other: None, ..self.clone() }
    }

    pub fn issue_token(&self, principal: &Principal, generation: u64) -> String {
        self.add_mac(&format!("{TOKEN_PREFIX}{principal}.{generation}"))
    }

    /// Returns the access token of the built-in admin. It is valid as long as the key.
    pub fn root_token(&self) -> String {
        self.add_mac(&format!("{TOKEN_PREFIX}root.0"))
    }

    fn add_mac(&self, claims: &str) -> String {
        let mac = hmac::sign(&self.issuing.access_tokens, claims.as_bytes());
        format!("{claims}.{}", URL_SAFE_NO_PAD.encode(mac))
    }

    /// Returns `None` unless a key of this file has issued the access token. MACs are compared in constant time.
    pub fn verify_token(&self, token: &str) -> Option<TokenClaims> {
        let (claims, mac) = token.rsplit_once('.')?;
        let mac = URL_SAFE_NO_PAD.decode(mac).ok()?;
        let issuer = self
            .secrets()
            .find(|secret| hmac::verify(&secret.access_tokens, claims.as_bytes(), &mac).is_ok())?;
        let (principal, generation) = claims.strip_prefix(TOKEN_PREFIX)?.rsplit_once('.')?;
        Some(TokenClaims {
            principal: Principal::new(principal).ok()?,
            generation: generation.parse().ok()?,
            key_id: issuer.id.clone(),
        })
    }

    /// Returns the certificate authority that clients must trust, in PEM format.
    pub fn authority(&self) -> String {
        self.issuing.client_authority.certificate()
    }

    /// Issues a certificate for a client port with these DNS names and IP addresses.
    pub fn client_port_certificate(&self, hosts: Vec<String>) -> Result<Certificate, KeyError> {
        let authority = &self.issuing.client_authority;
        // During a rotation, clients may still have a context that trusts only the old authority. So the chain includes a
        // certificate in which the old authority signs the new one. The reverse must never happen: if the new authority signed
        // the old one, a thief of the old key could use that certificate to impersonate nodes even after the rotation.
        let cross_signed = self.replaced().map(|old| authority.certificate_signed_by(&old.client_authority));
        authority.issue(CertificateParams::new(hosts)?.subject_alt_names, &cross_signed.unwrap_or_default())
    }

    /// Returns the certificate authorities that nodes trust among each other, in PEM format.
    pub fn peer_authorities(&self) -> String {
        self.secrets().map(|secret| secret.peer_authority.certificate()).collect()
    }

    /// Issues the certificate that a node presents to the other nodes.
    pub fn peer_certificate(&self, node: &NodeName) -> Result<Certificate, KeyError> {
        let uri = format!("palisade://{}/{node}", self.cluster);
        // Nodes only look at the URI. The DNS name lets ordinary TLS tools verify the certificate.
        let names = vec![SanType::URI(uri.try_into()?), SanType::DnsName(NODE_NAME.try_into()?)];
        self.issuing.peer_authority.issue(names, "")
    }

    /// Returns a MAC of the node's name, with which the node proves to its peers that it has the cluster key. Its TLS certificate
    /// doesn't prove that if the admin supplies certificates from an external PKI.
    pub(crate) fn node_proof(&self, node: &str) -> String {
        URL_SAFE_NO_PAD.encode(hmac::sign(&self.issuing.node_proofs, node.as_bytes()))
    }

    pub(crate) fn is_node_proof(&self, node: &str, proof: &str) -> bool {
        let Ok(mac) = URL_SAFE_NO_PAD.decode(proof) else { return false };
        self.secrets().any(|secret| hmac::verify(&secret.node_proofs, node.as_bytes(), &mac).is_ok())
    }

    /// Returns when the key was created, in the format of [`wall_time`].
    pub(crate) fn created(&self) -> &str {
        &self.created
    }

    pub(crate) fn signer(&self) -> &Signer {
        &self.issuing.signer
    }

    /// Returns the public keys that verify sequencers.
    pub(crate) fn public_keys(&self) -> KeySet {
        let signers = self.secrets().map(|secret| &secret.signer);
        KeySet::new(self.cluster, signers).with(&self.imported).with_retired(&self.retired)
    }
}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterKey").field("cluster", &self.cluster).field("ids", &self.key_ids()).finish()
    }
}

fn random_secret(cluster: ClusterId, number: u32, entropy: &dyn Entropy) -> Arc<Secret> {
    let mut bytes = SecretBytes::default();
    entropy.fill(&mut *bytes);
    Arc::new(Secret::new(cluster, number, bytes))
}
