//! Keys, signatures, permissions and the audit log.
//!
//! `keys` derives certificates and access tokens from the cluster key, and `signer` signs and verifies sequencers. `access`
//! describes the permission that an operation needs, and `audit` records who did what.

pub(crate) mod access;
pub(crate) mod audit;
pub(crate) mod keys;
pub(crate) mod signer;
