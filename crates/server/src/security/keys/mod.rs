//! The cluster key, and everything that a node derives from it (`docs/secure/README.md`).
//!
//! Read [`ClusterKey`] first: it is the content of the file `cluster.key`, which is the same on all nodes. The file has one
//! secret, or two during a rotation. From each secret, a node derives:
//!
//! - two certificate authorities, one for the client port and one for the peer port
//! - the key that signs sequencers
//! - the key for the MACs of access tokens
//! - a key with which nodes prove to each other that they have the file
//!
//! A running node keeps the cluster key and its certificates in a `Keyring` (`../keyring.rs`), which reloads them when their
//! files change.

mod authority;
mod cluster_key;
mod error;
mod expiry;
mod file;
mod secret;

pub use self::cluster_key::{ClusterKey, RotationStep, TokenClaims};
pub use self::error::KeyError;
pub(crate) use self::expiry::Expiry;
pub(crate) use self::file::{read_private, read_public};

#[cfg(test)]
mod tests;
