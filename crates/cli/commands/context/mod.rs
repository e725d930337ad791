//! `palisade context`: creates, selects and shows contexts. It needs no running cluster.

pub(super) mod endpoints;
mod kubeconfig;
pub(super) mod show;
pub(super) mod store;

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use clap::{Args, Subcommand};
use palisade_client::{Client, ClientConfig, Context, ContextFolder};
use palisade_host::input;
use palisade_host::tls::{NODE_NAME, certificates_of, has_private_key};
use palisade_server::ClusterKey;

use crate::args::Globals;
use crate::args::files;
use crate::exit::Exit;
use crate::exit::failure::Failure;

/// `palisade context`
#[derive(Debug, Args)]
#[command(after_long_help = "\
A context is a JSON file that contains the node addresses, the cluster's CA certificate and an access token.

Commands use the context given by --context or PALISADE_CONTEXT, and --endpoints overrides that context's addresses. If you \
pass --endpoints or set PALISADE_ENDPOINTS without specifying a context, commands connect without TLS. If you set none of \
these, they use the selected context.

A NAME|FILE that contains a slash or a dot is treated as a file. Any other value is the name of a context in \
~/.config/palisade.

Exit codes: 0 done, 2 invalid arguments or files.")]
pub(crate) struct ContextArgs {
    #[command(subcommand)]
    command: Option<ContextCommand>,
}

#[derive(Debug, Subcommand)]
enum ContextCommand {
    /// List your contexts (the default)
    List,
    /// Create a context with full permissions from the cluster key and --endpoints
    New(NewArgs),
    /// Select the context that commands use by default
    Use(NamedArgs),
    /// Show the current context, without its access token
    Show,
    /// Delete a context; its access token stays valid
    Remove(NamedArgs),
    /// Print the current context's CA certificate in PEM format
    Authority,
    /// Print the current context's access token, for pasting into the console
    Token,
    /// Print options for `curl -K`, including the access token
    #[command(after_help = "This also saves the CA certificate next to the context.")]
    Curl,
    /// Print a kubeconfig, with the access token, for Kubernetes Leases in Palisade
    Kubeconfig(kubeconfig::KubeconfigArgs),
}

#[derive(Debug, Args)]
struct NamedArgs {
    /// Context name or file
    #[arg(value_name = "NAME|FILE")]
    name: PathBuf,
}

#[derive(Debug, Args)]
struct NewArgs {
    /// Name or file for the new context, or - for stdout; a named context is also selected
    #[arg(value_name = "NAME|FILE", default_value = "root")]
    name: PathBuf,
    /// Cluster key file
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// PEM file with your own CA certificate, for nodes that use --tls [default: derived from the cluster key]
    #[arg(long, value_name = "FILE")]
    authority: Option<PathBuf>,
    /// Replace an existing context even if its endpoints differ, and forget the node addresses it has learned
    #[arg(long)]
    force: bool,
    /// Make the file world-readable, for a volume that only your containers mount
    #[arg(long, env = "PALISADE_READABLE", value_parser = crate::args::values::boolean)]
    readable: bool,
}

pub(crate) async fn run(globals: &Globals, arguments: &ContextArgs) -> Result<Exit, Failure> {
    let result = match &arguments.command {
        None | Some(ContextCommand::List) => show::list(globals),
        Some(ContextCommand::New(arguments)) => create(globals, arguments),
        Some(ContextCommand::Use(NamedArgs { name })) => select(globals, name),
        Some(ContextCommand::Show) => show::show(globals),
        Some(ContextCommand::Remove(NamedArgs { name })) => remove(globals, name),
        Some(ContextCommand::Authority) => show::authority(globals),
        Some(ContextCommand::Token) => show::token(globals),
        Some(ContextCommand::Curl) => show::curl(globals),
        Some(ContextCommand::Kubeconfig(arguments)) => kubeconfig::print(globals, arguments).await,
    };
    result.map(|()| Exit::OK).map_err(|error| Failure::new(Exit::USAGE, error))
}

/// Returns the context of the principal `root`.
pub(super) fn root_context(key: &ClusterKey, endpoints: Vec<String>) -> Context {
    Context {
        endpoints,
        authority: Some(key.authority()),
        // Every node has this name in its certificate, so the endpoints can be any addresses that lead to the nodes.
        server_name: Some(NODE_NAME.to_owned()),
        token: Some(key.root_token()),
        ..Context::default()
    }
}

/// Returns the environment variable that commands use instead of the selected context, if one is set.
pub(super) fn overriding_variable() -> Option<&'static str> {
    let is_set = |name: &&str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    ["PALISADE_CONTEXT", "PALISADE_ENDPOINTS"].into_iter().find(is_set)
}

fn create(globals: &Globals, arguments: &NewArgs) -> anyhow::Result<()> {
    ensure!(!globals.endpoints.is_empty(), "the context needs the addresses of the nodes: pass --endpoints");
    if globals.endpoints.iter().any(|endpoint| endpoint.contains('=')) {
        say!(
            "palisade: warning: --members lists peer ports, but --endpoints needs the client ports (--listen, 7170 by default)"
        );
    }
    let endpoints = input::addresses(&crate::args::values::without_names(&globals.endpoints), true);
    let mut context = root_context(&files::read_key(&arguments.key)?, endpoints);
    if let Some(file) = &arguments.authority {
        let pem = files::read_text(file).with_context(|| format!("could not read {}", file.display()))?;
        if has_private_key(&pem) {
            say!(
                "palisade: warning: {} has a private key; the context gets only its certificates",
                file.display()
            );
        }
        (context.authority, context.server_name) = (Some(certificates_of(&pem)), None);
    }
    // Create a client only to validate the endpoints and the authority. The program ends before the client connects.
    Client::new(ClientConfig::from_context(context.clone()))?;
    if files::is_standard_stream(&arguments.name) {
        return Ok(io::stdout().write_all(context.to_json().as_bytes())?);
    }
    ensure!(arguments.name != Path::new("current"), "the name \"current\" is reserved; use another one");
    let path = ContextFolder::resolve(&arguments.name)?;
    let has_same_nodes = Context::read(&path).is_ok_and(|old| old.endpoints == context.endpoints);
    ensure!(
        arguments.force || has_same_nodes || !path.exists(),
        "{} exists, and is not a context of these endpoints; use another name, or pass --force",
        path.display()
    );
    // `resolve` returns a file path unchanged, but turns a name into a path in the user's folder.
    let is_file = path == arguments.name;
    if arguments.readable {
        ensure!(
            is_file,
            "--readable needs a file, because only you can open the directory of your named contexts"
        );
        store::write_readable(&path, &context)?;
    } else {
        store::write(&path, &context)?;
    }
    if arguments.force {
        // Clients save the addresses of the members and the incarnation in a file next to the context. After `--force`, that
        // file may describe another cluster.
        let _ = std::fs::remove_file(Context::nodes_file(&path));
    }
    if is_file {
        let readers = if arguments.readable { "all users" } else { "only you" };
        report(globals, &format!("wrote the context {} ({readers} can read it)", path.display()));
    } else {
        store::select(&ContextFolder::of_user()?, &path)?;
        report_selection(globals, &format!("wrote the context {:?} and selected it", store::name_of(&path)));
    }
    Ok(())
}

fn select(globals: &Globals, name: &Path) -> anyhow::Result<()> {
    let path = existing(name)?;
    store::select(&ContextFolder::of_user()?, &path)?;
    report_selection(globals, &format!("selected the context {:?}", store::name_of(&path)));
    Ok(())
}

fn remove(globals: &Globals, name: &Path) -> anyhow::Result<()> {
    let path = existing(name)?;
    store::remove(&path).with_context(|| format!("could not remove {}", path.display()))?;
    report(globals, &format!("removed the context {:?}", store::name_of(&path)));
    Ok(())
}

/// Returns the file of a context. Fails if that file isn't a context, so that `palisade context remove cluster.key` can't
/// delete the cluster key.
fn existing(name: &Path) -> anyhow::Result<PathBuf> {
    let path = ContextFolder::resolve(name)?;
    ensure!(path.exists(), "there is no context {name:?}; `palisade context` lists yours");
    Context::read(&path)?;
    Ok(path)
}

fn report(globals: &Globals, text: &str) {
    if !globals.quiet {
        say!("{text}");
    }
}

fn report_selection(globals: &Globals, text: &str) {
    report(globals, text);
    if let Some(variable) = overriding_variable() {
        say!("palisade: warning: commands ignore the selected context until you run: unset {variable}");
    }
}
