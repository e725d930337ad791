//! Tests of TLS, access tokens and rights, with real processes.

mod audit;
mod bad_renewals;
mod client;
mod cluster_key;
mod contexts;
mod hidden_locks;
mod large_responses;
mod operations;
mod own_pki;
mod peer_port;
pub(crate) mod principals;
mod renewal;
mod revocation;
mod rights;
mod rotation;
pub(crate) mod secrets;
mod without_key;
