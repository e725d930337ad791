//! `palisade admin break` and `end-session`, which take locks away from their holders, and `palisade admin capacity`.

use std::time::Duration;

use anyhow::anyhow;
use clap::Args;
use palisade_core::ids::{LockName, Principal, SessionId, Slot};
use palisade_core::token::Token;
use palisade_proto::v1;

use crate::args::{Globals, duration};
use crate::cluster::endpoints::connect;
use crate::display::confirm::confirm;
use crate::display::view;
use crate::exit::Exit;
use crate::exit::failure::Failure;
use crate::output::Output;

/// `palisade admin break`
#[derive(Debug, Args)]
#[command(after_help = "\
The holder may not notice the loss right away and can keep working until its lease ends. The lock therefore stays \
unavailable for the holder's TTL plus the lock-delay. With --lock-delay 0s, the lock is free immediately, but the old and \
new holders may then run at the same time, which is safe only for resources that check fencing tokens.

Exit codes: 0 broken, 1 not held, or held under another token, 2 not confirmed, 3 no response in time.")]
pub(crate) struct BreakArgs {
    /// Name of the lock
    name: String,
    /// Slot to break, if the lock is a semaphore
    #[arg(long, default_value_t = 0, value_parser = crate::args::values::count::<u32>)]
    slot: u32,
    /// Break the lock only if it is held under this fencing token [default: the current token]
    #[arg(long, value_parser = crate::args::values::count::<u64>)]
    token: Option<u64>,
    #[command(flatten)]
    take: TakeArgs,
}

/// `palisade admin end-session`
#[derive(Debug, Args)]
#[command(after_help = "\
The session's process may not know yet that it has lost its locks, so they stay unavailable for the session's TTL plus their \
lock-delay. With --lock-delay 0s, they are free immediately and you give up this protection.

Exit codes: 0 ended, 1 the session ended for another reason while this command ran, 2 not confirmed, 3 no response in time, \
5 no such session, or it had already ended.")]
pub(crate) struct EndSessionArgs {
    /// Session ID, as shown by `palisade sessions`
    #[arg(required_unless_present = "of", conflicts_with = "of", value_parser = crate::args::values::count::<u64>)]
    session: Option<u64>,
    /// End all sessions of this principal
    #[arg(long, value_name = "PRINCIPAL", value_parser = Principal::new)]
    of: Option<Principal>,
    #[command(flatten)]
    take: TakeArgs,
}

// The options that `break` and `end-session` share.
#[derive(Debug, Args)]
struct TakeArgs {
    /// How long the lock stays unavailable afterward [default: the holder's TTL plus its lock-delay]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    lock_delay: Option<Duration>,
    /// Don't ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

impl TakeArgs {
    fn confirm(&self, what: &str) -> Result<(), Failure> {
        if self.yes { Ok(()) } else { confirm(what) }
    }
}

/// `palisade admin capacity`
#[derive(Debug, Args)]
#[command(after_help = "\
Before you add slots, configure your resources' fences to allow them, because a fence rejects tokens for slots it doesn't \
know.

The new capacity applies as long as the lock stays in use, even to clients that request a different one. The exception is a \
request for capacity 1 (the default), which fails if the new capacity is higher, even if it is already waiting. If you lower \
the capacity, current holders keep the removed slots, but those slots aren't granted again.

Exit codes: 0 changed, 1 the lock is not in use, 3 no response in time.")]
pub(crate) struct CapacityArgs {
    /// Name of the lock
    name: String,
    /// New number of slots (1 to 10000)
    #[arg(value_parser = crate::args::values::count::<u32>)]
    slots: u32,
}

/// Takes the lock away from its holder. Asks for a confirmation unless `--token` or `--yes` is given.
pub(super) async fn break_lock(globals: &Globals, arguments: &BreakArgs) -> Result<Exit, Failure> {
    let usage = |error: anyhow::Error| Failure::new(Exit::USAGE, error);
    let name = LockName::new(&arguments.name).map_err(|error| usage(error.into()))?;
    let client = connect(globals).await?;
    let token = match arguments.token {
        Some(token) => token,
        None => {
            let lock = client.get_lock(&name).await?;
            let slot = lock.slots.iter().find(|slot| slot.slot == arguments.slot);
            let Some(held) = slot.and_then(|slot| slot.held.as_ref()) else {
                return Err(Failure::new(
                    Exit::NO,
                    anyhow!("{} is not held", view::slot_name(name.as_str(), arguments.slot)),
                ));
            };
            let holders = holders(&held.holders);
            arguments.take.confirm(&format!("{name} is held by {holders} under token {}.", held.token))?;
            held.token
        }
    };
    let token = Token::new(token).ok_or_else(|| usage(anyhow!("{token} is not a token")))?;
    let broken = client.break_lock(&name, Slot(arguments.slot), token, arguments.take.lock_delay).await?;
    let to_text = |_: Output| {
        let after = match broken.lock_delay_ms {
            0 => "it is free now".to_owned(),
            delay => format!("nobody can acquire it for {}", view::millis(delay)),
        };
        format!("took {name} from {}, token {token}; {after}", holders(&broken.holders))
    };
    Output::new(globals).print(to_text, &broken)?;
    Ok(Exit::OK)
}

fn holders(holders: &[v1::Holder]) -> String {
    let name = |holder: &v1::Holder| format!("{} (session {})", view::client(&holder.client), holder.session);
    holders.iter().map(name).collect::<Vec<_>>().join(", ")
}

pub(super) async fn end_session(globals: &Globals, arguments: &EndSessionArgs) -> Result<Exit, Failure> {
    let client = connect(globals).await?;
    if let Some(principal) = &arguments.of {
        arguments.take.confirm(&format!("All sessions of {principal} will lose their locks."))?;
        let ended = client.end_sessions(principal, arguments.take.lock_delay).await?;
        Output::new(globals)
            .print(|_| format!("ended {} sessions of {principal}", ended.sessions), &ended)?;
        return Ok(Exit::OK);
    }
    let session = arguments.session.unwrap_or_default();
    // Sessions are listed in the order of their IDs. So if this session exists, it is the first one after `session - 1`.
    let page = client.list_sessions("", 1, session.saturating_sub(1)).await?;
    let Some(found) = page.sessions.iter().find(|found| found.session == session) else {
        return Err(Failure::new(Exit::NOT_FOUND, anyhow!("there is no session {session}")));
    };
    let (name, holding, waiting) = (view::client(&found.client), found.holding, found.waiting);
    arguments
        .take
        .confirm(&format!("Session {session} of {name} holds {holding} locks and waits for {waiting}."))?;
    let ended = client.end_session(SessionId(session), arguments.take.lock_delay).await?;
    let to_text = |_: Output| {
        let (holding, waiting) = (ended.holding, ended.waiting);
        format!("ended session {session} of {name}, which held {holding} locks and waited for {waiting}")
    };
    Output::new(globals).print(to_text, &ended)?;
    Ok(Exit::OK)
}

pub(super) async fn set_capacity(globals: &Globals, arguments: &CapacityArgs) -> Result<Exit, Failure> {
    let name = LockName::new(&arguments.name).map_err(|error| Failure::new(Exit::USAGE, error))?;
    connect(globals).await?.set_capacity(&name, arguments.slots).await?;
    let to_text = |_: Output| format!("{name} now has {} slots", arguments.slots);
    Output::new(globals).print(to_text, &v1::SetCapacityResponse {})?;
    Ok(Exit::OK)
}
