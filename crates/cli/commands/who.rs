//! `palisade who`: the holder of a lock, its queue and its previous holder. For a group, the owner of each shard.

use std::collections::BTreeMap;

use clap::Args;
use palisade_client::{CallError, Client};
use palisade_core::ids::LockName;
use palisade_proto::v1;

use super::names::shown;
use super::repeat::{RepeatArgs, repeat};
use super::{Failure, client, view};
use crate::args::Globals;
use crate::exit::Exit;

/// `palisade who`
#[derive(Debug, Args)]
#[command(after_help = "Exit codes: 0 held, 1 not held, 3 no response in time.")]
pub(crate) struct WhoArgs {
    /// Name of the lock, or of a group of `palisade shards`
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) repeat: RepeatArgs,
}

pub(crate) async fn run(globals: &Globals, arguments: &WhoArgs) -> Result<Exit, Failure> {
    let name = LockName::new(&arguments.name).map_err(|error| Failure::new(Exit::USAGE, error))?;
    let client = client(globals)?;
    repeat(globals, &arguments.repeat, async |output| {
        let (lock, members) = read(&client, &name).await?;
        let exit = if view::is_held(&lock) { Exit::OK } else { Exit::NO };
        let text = |_| view::lines(&lock) + &members.as_ref().map(|it| owners(&lock, it)).unwrap_or_default();
        output.print(text, &v1::GetLockResponse { lock: Some(lock.clone()) })?;
        Ok(exit)
    })
    .await
}

/// Returns the lock with this name. For a group or its shards, returns the lock of the shards and that of the members.
async fn read(client: &Client, name: &LockName) -> Result<(v1::Lock, Option<v1::Lock>), CallError> {
    let lock = client.get_lock(name).await;
    if let (Some(group), Ok(shards)) = (name.as_str().strip_suffix("/shards"), &lock) {
        return Ok((shards.clone(), in_use(client, group, "members").await));
    }
    let may_be_group = match &lock {
        Ok(lock) => lock.slots.is_empty() && lock.previous.is_none() && lock.queue.is_empty(),
        // The right for `GROUP/*` doesn't cover the lock `GROUP`.
        Err(error) => matches!(error, CallError::Refused { .. }),
    };
    if may_be_group
        && let Some(members) = in_use(client, name.as_str(), "members").await.filter(|lock| lock.capacity > 1)
        && let Some(shards) = in_use(client, name.as_str(), "shards").await
    {
        return Ok((shards, Some(members)));
    }
    Ok((lock?, None))
}

/// Returns the lock `GROUP/PART`, if it is in use. It first asks for the caller's rights, because a refused read can raise an alert.
async fn in_use(client: &Client, group: &str, part: &str) -> Option<v1::Lock> {
    let name = LockName::new(&format!("{group}/{part}")).ok()?;
    client.me(&name).await.ok().filter(|me| me.may.iter().any(|verb| verb == "observe"))?;
    client.get_lock(&name).await.ok().filter(|lock| !lock.slots.is_empty())
}

/// Returns a line for each member with its shards, and one for the shards without an owner.
fn owners(shards: &v1::Lock, members: &v1::Lock) -> String {
    let holders = |lock: &v1::Lock| -> Vec<(u32, v1::Holder)> {
        let holder = |slot: &v1::Slot| Some((slot.slot, slot.held.as_ref()?.holders.first()?.clone()));
        lock.slots.iter().filter_map(holder).collect()
    };
    let mut owners: BTreeMap<u64, (String, Vec<u32>)> = BTreeMap::new();
    let mut unowned: Vec<bool> = vec![true; shards.capacity as usize];
    for (_, member) in holders(members) {
        owners.insert(member.session, (member.client, Vec::new()));
    }
    // A member that is leaving still has shards.
    for (slot, owner) in holders(shards) {
        owners.entry(owner.session).or_insert((owner.client, Vec::new())).1.push(slot);
        unowned.get_mut(slot as usize).into_iter().for_each(|is_unowned| *is_unowned = false);
    }
    let unowned: Vec<u32> =
        (0..).zip(unowned).filter_map(|(slot, is_unowned)| is_unowned.then_some(slot)).collect();
    let lines = owners
        .into_values()
        .map(|(client, slots)| format!("\nmember {}: {}", shown(view::client(&client)), list(&slots)));
    lines.chain((!unowned.is_empty()).then(|| format!("\nno owner: {}", list(&unowned)))).collect()
}

/// Returns a text such as `4 shards (0-2, 7)` for sorted numbers.
fn list(slots: &[u32]) -> String {
    let range = |run: &[u32]| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run.iter().map(u32::to_string).collect(),
    };
    let ranges = slots.chunk_by(|a, b| a + 1 == *b).map(range).collect::<Vec<_>>().join(", ");
    match slots.len() {
        0 => "no shards".to_owned(),
        1 => format!("1 shard ({ranges})"),
        count => format!("{count} shards ({ranges})"),
    }
}
