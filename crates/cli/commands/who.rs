//! `palisade who`: the holder of a lock, its queue and its previous holder. For a group, the owner of each shard.

use clap::Args;
use palisade_core::ids::LockName;
use palisade_proto::v1;
use serde::Serialize;

use crate::args::Globals;
use crate::cluster::client;
use crate::display::group::{Group, Subject};
use crate::display::repeat::{RepeatArgs, repeat};
use crate::display::{columns, runs, view};
use crate::exit::Exit;
use crate::exit::failure::Failure;

/// `palisade who`
#[derive(Debug, Args)]
#[command(after_help = "Exit codes: 0 held, 1 not held, 3 no response in time.")]
pub(crate) struct WhoArgs {
    /// Name of the lock or `palisade shards` group
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) repeat: RepeatArgs,
}

pub(crate) async fn run(globals: &Globals, arguments: &WhoArgs) -> Result<Exit, Failure> {
    let name = LockName::new(&arguments.name).map_err(|error| Failure::new(Exit::USAGE, error))?;
    let client = client(globals)?;
    repeat(globals, &arguments.repeat, async |output| {
        let (lock, text, group) = match Subject::read(&client, &name).await? {
            Subject::Group(group, _) => (group.shards.clone(), group.who(), Some(group)),
            Subject::Lock(lock, group) => {
                let job = runs::sentence(&runs::of_lock(&client, &name, &lock).await?);
                let lines = [Some(view::lines(&lock)), job, group.as_ref().map(Group::summary)];
                (lock, columns::hanging(&lines.into_iter().flatten().collect::<Vec<_>>().join("\n")), group)
            }
        };
        let exit = if view::is_held(&lock) { Exit::OK } else { Exit::NO };
        output.print(|_| text, &Document { lock, group })?;
        Ok(exit)
    })
    .await
}

/// The JSON output. For a group, `lock` is the lock of its shards.
#[derive(Serialize)]
struct Document {
    lock: v1::Lock,
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<Group>,
}
