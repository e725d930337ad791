//! `palisade context kubeconfig`: prints the context in use as a file for Kubernetes clients (docs/use/kubernetes-controllers.md).

use std::io::{self, Write};
use std::path::{PathBuf, absolute};

use anyhow::{Context as _, anyhow, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use palisade_host::input;
use serde_json::{Value, json};

use super::endpoints;
use crate::args::Globals;
use crate::cluster::client;
use crate::exit::failure::Failure;

#[derive(Debug, Args)]
pub(super) struct KubeconfigArgs {
    /// Address of a load balancer in front of the nodes [default: the first endpoint that leads to a member]
    #[arg(long, value_name = "HOST:PORT")]
    server: Option<String>,
    /// Kubernetes namespace for the Leases
    #[arg(long, default_value = "default")]
    namespace: String,
}

/// Prints JSON, which is valid YAML and needs no rules for quoting.
pub(super) async fn print(globals: &Globals, arguments: &KubeconfigArgs) -> anyhow::Result<()> {
    let context = globals.context()?.context;
    let servers = match arguments.server.clone() {
        Some(server) => input::addresses(&[server], true),
        None => current_endpoints(globals).await.map_err(|failure| anyhow!("{failure}"))?,
    };
    ensure!(arguments.server.is_none() || servers.len() == 1, "--server needs one address");
    let server = servers.first().context("the context has no endpoints")?;
    let is_valid = server.parse::<http::uri::Authority>().is_ok_and(|address| address.port().is_some());
    ensure!(is_valid, "the server must be HOST:PORT, but is {server:?}");
    if arguments.server.is_none() && context.endpoints.len() > 1 && !globals.quiet {
        say!(
            "palisade: warning: a kubeconfig has one server, so elections fail with {server}; name a load balancer with --server"
        );
    }
    let scheme = if context.authority.is_some() { "https" } else { "http" };
    let cluster = without_nulls(json!({
        "server": format!("{scheme}://{server}"),
        "certificate-authority-data": context.authority.as_ref().map(|pem| STANDARD.encode(pem)),
        "tls-server-name": context.server_name,
    }));
    let path = |file: &Option<PathBuf>| file.as_ref().map(absolute).transpose();
    // A node with `--insecure` ignores the access token, but it needs one to accept a body without a content type.
    let token =
        context.access_token()?.or_else(|| context.authority.is_none().then(|| "anonymous".to_owned()));
    let user = without_nulls(json!({
        "token": token,
        "client-certificate": path(&context.certificate_file)?.map(|path| path.display().to_string()),
        "client-key": path(&context.key_file)?.map(|path| path.display().to_string()),
    }));
    let selected = json!({ "cluster": "palisade", "user": "palisade", "namespace": arguments.namespace });
    let config = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "palisade",
        "clusters": [{ "name": "palisade", "cluster": cluster }],
        "users": [{ "name": "palisade", "user": user }],
        "contexts": [{ "name": "palisade", "context": selected }],
    });
    Ok(writeln!(io::stdout(), "{config:#}")?)
}

/// Contacts the cluster only if there is a choice.
async fn current_endpoints(globals: &Globals) -> Result<Vec<String>, Failure> {
    let known = globals.context()?.known_endpoints();
    if known.len() < 2 {
        return Ok(known);
    }
    endpoints::current(globals, &client(globals)?).await
}

fn without_nulls(mut object: Value) -> Value {
    object.as_object_mut().into_iter().for_each(|fields| fields.retain(|_, value| !value.is_null()));
    object
}
