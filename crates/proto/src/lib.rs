//! The gRPC protocol of Palisade: the generated messages, and their conversion to the types of
//! `palisade-core`.
//!
//! [`convert`] checks each message when it converts it. The `.proto` files describe the API.

pub mod convert;
pub mod json;
mod second_copy;

pub use second_copy::SecondCopy;

/// The client protocol, version 1.
#[allow(missing_docs, clippy::all, unreachable_pub)]
pub mod v1 {
    tonic::include_proto!("palisade.v1");
    include!(concat!(env!("OUT_DIR"), "/debug.rs"));
}

/// The protocol between nodes.
pub mod raft {
    #[allow(missing_docs, clippy::all, unreachable_pub)]
    pub mod v1 {
        tonic::include_proto!("palisade.raft.v1");
    }
}

/// The descriptors of all services, for gRPC reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/palisade.bin"));

/// The response header with the node's token base, which rises whenever the cluster is bootstrapped again. A client
/// that has seen a higher value knows that this node still belongs to the old cluster.
pub const TOKEN_BASE_HEADER: &str = "palisade-token-base";

/// Returns the value of [`TOKEN_BASE_HEADER`], or 0 if the node doesn't know its token base yet.
pub fn token_base_of(headers: &tonic::metadata::MetadataMap) -> u64 {
    headers.get(TOKEN_BASE_HEADER).and_then(|value| value.to_str().ok()?.parse().ok()).unwrap_or(0)
}
