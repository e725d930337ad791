//! `palisade key rotate` and `palisade key status`: replace the cluster key in three steps while the cluster runs.
//!
//! 1. Add a new key, which the nodes accept but don't use yet.
//! 2. Switch to the new key. The nodes still accept the old one.
//! 3. Drop the old key.
//!
//! Each call of `rotate` changes the local file by one step, and the admin copies the file to the nodes. Before a step, the
//! command asks the cluster whether the step would lock out a node or a client. Each reason why it would is an *obstacle*.

use std::io::{self, Write};
use std::path::Path;

use anyhow::anyhow;
use palisade_client::{Client, ClientConfig, Context};
use palisade_host::SystemEntropy;
use palisade_host::tls::NODE_NAME;
use palisade_proto::v1::{self, node::Role};
use palisade_server::{ClusterKey, RotationStep};
use serde_json::json;

use crate::args::{Format, Globals};
use crate::cluster::endpoints::check_reachable;
use crate::commands::status::last_position;
use crate::exit::Exit;
use crate::exit::failure::Failure;

/// The nodes and clients that a step of the rotation could lock out.
struct KeyUsers {
    nodes: Vec<v1::Node>,
    principals: Vec<v1::Principal>,
    /// If the user's context has an access token of `root`, this is the ID of the key that issued it. The cluster doesn't know
    /// about root's access tokens, because they are created offline from the key file. So only this one can be checked.
    root_key_id: Option<String>,
    /// No hold has a higher grant index so far.
    last_grant_index: u64,
}

pub(super) async fn status(globals: &Globals, file: &Path) -> Result<Exit, Failure> {
    let key = crate::args::files::read_key(file)?;
    let users = KeyUsers::fetch(globals, &key).await?;
    let obstacles = [users.obstacles(&key), users.locked_out(&key)].concat();
    print(globals, file, &key, &obstacles)?;
    Ok(if obstacles.is_empty() { Exit::OK } else { Exit::NO })
}

pub(super) async fn rotate(globals: &Globals, file: &Path) -> Result<Exit, Failure> {
    let mut key = ClusterKey::read(file)?;
    let users = KeyUsers::fetch(globals, &key).await?;
    let obstacles = users.obstacles(&key);
    if !obstacles.is_empty() {
        let (file, list) = (file.display(), obstacles.join("\n  "));
        let error = anyhow!(
            "did not change {file}, because the next step would lock out nodes or clients:\n  {list}"
        );
        return Err(Failure::new(Exit::NO, error));
    }
    key.rotate_keeping_holders(&SystemEntropy, users.last_grant_index);
    key.replace(file)?;
    print(globals, file, &key, &users.obstacles(&key))?;
    remind_of_stored_copy(file);
    Ok(Exit::OK)
}

/// Takes the next step without asking the cluster.
pub(super) fn force(globals: &Globals, file: &Path) -> Result<Exit, Failure> {
    let mut key = ClusterKey::read(file)?;
    key.rotate(&SystemEntropy);
    key.replace(file)?;
    print(globals, file, &key, &["copy the file to all nodes".to_owned()])?;
    remind_of_stored_copy(file);
    Ok(Exit::OK)
}

fn remind_of_stored_copy(file: &Path) {
    say!(
        "palisade: also replace the copy of {} that you store for recoveries; backups don't include the key, and an old one \
         locks all clients out",
        file.display()
    );
}

impl KeyUsers {
    /// Asks the cluster for its nodes and principals. Fails if the key belongs to another cluster.
    async fn fetch(globals: &Globals, key: &ClusterKey) -> Result<Self, Failure> {
        let context = globals.context()?.context;
        let own_claims = context.access_token()?.and_then(|token| key.verify_token(&token));
        // Root's access tokens have generation 0.
        let root_key_id = own_claims.filter(|claims| claims.generation == 0).map(|claims| claims.key_id);
        let mut config = ClientConfig::from_context(as_root(context, &key.oldest()));
        config.endpoints = globals.context()?.known_endpoints();
        config.request_timeout = globals.timeout;
        let client = Client::new(config)?;
        check_reachable(globals).await?;
        let status = client.status(false).await?;
        if status.cluster_id != key.cluster_id().to_string() {
            let (ours, theirs) = (key.cluster_id(), status.cluster_id);
            let error =
                anyhow!("the key belongs to the cluster {ours}, but the context to {theirs}; pass --context");
            return Err(Failure::new(Exit::USAGE, error));
        }
        let last_grant_index = last_position(&status);
        Ok(Self {
            nodes: status.nodes,
            principals: client.principals().await?,
            root_key_id,
            last_grant_index,
        })
    }

    /// Describes the principals whose access tokens come from keys that the file doesn't have. They don't hinder a rotation.
    fn locked_out(&self, key: &ClusterKey) -> Vec<String> {
        let ids = key.key_ids();
        let has_other_key = |each: &&v1::Principal| each.key_ids.first().is_some_and(|id| !ids.contains(id));
        let describe = |v1::Principal { name, .. }: &v1::Principal| {
            format!(
                "the access token of {name} depends on a key that isn't in this file; run: palisade access renew {name}"
            )
        };
        self.principals.iter().filter(has_other_key).map(describe).collect()
    }

    /// Returns what the admin must do before the next step.
    fn obstacles(&self, key: &ClusterKey) -> Vec<String> {
        let ids = key.key_ids();
        let behind = self.nodes.iter().filter(|node| node.key_ids != ids).map(|node| match node.role() {
            Role::Unreachable => format!("{} doesn't respond; start it with this file", node.name),
            _ => format!("{} still uses {}; copy the file to it", node.name, node.key_ids.join(" and ")),
        });
        let mut obstacles: Vec<_> = behind.collect();
        // Access tokens of the old key stay valid until the last step, so only that step can lock out clients.
        let (RotationStep::Drop, [new, old]) = (key.next_step(), ids.as_slice()) else { return obstacles };
        for v1::Principal { name, key_ids, .. } in
            self.principals.iter().filter(|each| each.key_ids.contains(old))
        {
            obstacles.push(if key_ids.contains(new) {
                format!(
                    "the previous access token of {name} depends on {old}; wait until its overlap has ended"
                )
            } else {
                format!("the access token of {name} depends on {old}; run: palisade access renew {name}")
            });
        }
        if self.root_key_id.as_ref() == Some(old) {
            obstacles
                .push(format!("your context depends on {old}; create it again with: palisade context new"));
        }
        obstacles
    }
}

/// Replaces the access token and the authority of a context by root's, derived from `key`.
///
/// The user's context may come from a key that some nodes don't accept yet, or no longer accept. The caller passes the oldest key
/// of the file, which also works with nodes that are one step behind.
fn as_root(mut context: Context, key: &ClusterKey) -> Context {
    // A context without an authority belongs to a cluster that runs with --insecure and needs no access token.
    if context.authority.is_some() {
        (context.token, context.token_file) = (Some(key.root_token()), None);
    }
    // Any other server name means that the nodes use the admin's own certificates, which don't depend on the cluster key.
    if context.server_name.as_deref() == Some(NODE_NAME) {
        context.authority = Some(key.authority());
    }
    context
}

/// Prints how far the rotation is, and what the admin must do next.
fn print(globals: &Globals, file: &Path, key: &ClusterKey, obstacles: &[String]) -> io::Result<()> {
    let (mut out, file, ids) = (io::stdout().lock(), file.display(), key.key_ids());
    let (issuing, other) = (&ids[0], ids.get(1).map_or("", String::as_str));
    let (steps_left, state) = match key.next_step() {
        RotationStep::Add => (0, format!("{issuing} is the only key")),
        RotationStep::Switch => {
            (2, format!("step 1 of 3: {issuing} is in use, and the new key {other} is accepted"))
        }
        RotationStep::Drop => {
            (1, format!("step 2 of 3: {issuing} is in use, and the old key {other} is accepted"))
        }
    };
    if globals.output == Format::Json {
        return writeln!(out, "{}", json!({ "key_ids": ids, "steps_left": steps_left, "to_do": obstacles }));
    }
    writeln!(out, "{file}: {state}")?;
    obstacles.iter().try_for_each(|obstacle| writeln!(out, "  {obstacle}"))?;
    if key.next_step() == RotationStep::Drop {
        writeln!(
            out,
            "Step 3 invalidates the root contexts from before step 2. Services that verify signatures themselves then reject \
             the sequencers of that time."
        )?;
    }
    if steps_left > 0 {
        writeln!(out, "Next step: palisade key rotate {file}")?;
    }
    Ok(())
}
