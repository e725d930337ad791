//! Finds the nodes of a cluster and connects to them. Read `config` first, and then `connector`.

pub(crate) mod config;
pub(crate) mod connector;
pub(crate) mod context;
mod credentials;
pub(crate) mod known_nodes;
mod nodes_file;
pub(crate) mod wire;
