//! Creates a client from the global options, and finds the nodes and the console of its cluster.

pub(crate) mod console;
pub(crate) mod endpoints;
pub(crate) mod test_cluster;

use anyhow::Context;
use palisade_client::{Client, ClientConfig, Discovery};
use palisade_core::ids::ClientName;

use crate::args::Globals;
use crate::exit::Exit;
use crate::exit::failure::Failure;

/// Returns the settings of a client. Others see `name` as the holder of its locks. The default is the host name and process ID.
pub(crate) fn client_config(globals: &Globals, name: Option<&str>) -> Result<ClientConfig, Failure> {
    let name = name.map_or_else(palisade_host::process_name, str::to_owned);
    let name =
        ClientName::new(&name).context("client name").map_err(|error| Failure::new(Exit::USAGE, error))?;
    let mut config = ClientConfig::from(globals.context()?);
    config.name = name;
    // Without `--endpoints`, the client also uses the other members that it learns of, and saves them next to the context.
    config.discovery = match globals.endpoints.len() {
        0 => Discovery::Saved,
        // The user has named a single node, so don't fall back to other members.
        1 => Discovery::Off,
        _ => Discovery::InMemory,
    };
    config.request_timeout = globals.timeout;
    Ok(config)
}

pub(crate) fn client(globals: &Globals) -> Result<Client, Failure> {
    Ok(Client::new(client_config(globals, None)?)?)
}
