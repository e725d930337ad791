//! Tells a schedule in words.

use palisade_core::command::Command;
use palisade_core::ids::SessionId;

use crate::commands::client_of;
use crate::state::{Client, Flight, Grants, News, Owner, State, Step};
use crate::world::World;

/// Plays the steps again, and returns a line for each, with its effects on the clients.
pub(crate) fn schedule(world: &mut World<'_>, steps: &[Step]) -> String {
    let mut state = world.start().expect("it has succeeded before");
    let scenario = world.scenario;
    let start = effects(&Default::default(), &state.clients);
    let mut text = format!(
        "The TTL is {} ms, and the lock-delay {} ms. Node 0 leads, and each client has asked for the lock.{start}\n",
        scenario.ttl_ms, scenario.lock_delay_ms,
    );
    for step in steps {
        let before = state.clone();
        // Only the last step fails, and the caller has that violation.
        let _ = world.take(&mut state, *step);
        let seconds = u32::from(state.now) * scenario.step_ms / 1_000;
        let (event, effects) =
            (event(world, *step, &before, &state), effects(&before.clients, &state.clients));
        text += &format!("{seconds:4} s  {event}.{effects}\n");
    }
    text
}

fn event(world: &World<'_>, step: Step, before: &State, after: &State) -> String {
    match step {
        Step::TimePasses => "Time passes".to_owned(),
        Step::ClockIsAsked { node } => {
            let new = after.flights.iter().filter(|flight| !before.flights.contains(flight));
            let proposals: Vec<String> = new.map(|new| flight(world, *new)).collect();
            let proposals =
                if proposals.is_empty() { "nothing new".to_owned() } else { proposals.join(" and ") };
            format!("Node {node} checks its timers, and proposes {proposals}")
        }
        Step::KeepaliveArrives { client } => format!("A keepalive of {} arrives", name(client)),
        Step::KeepaliveIsAnswered { flight: answered, news } => {
            let news = match news {
                News::Nothing => "",
                News::Latest => ", with its holds in the latest table",
                News::Former => ", with its holds before the election",
            };
            format!("The node answers {}{news}", flight(world, answered))
        }
        Step::ClientAsksForHolds { client } => format!("{} asks which locks it holds", name(client)),
        Step::AcquireArrives { client } => format!("{} repeats its request for the lock", name(client)),
        Step::ReleaseArrives { client } => format!("{} sends its release", name(client)),
        Step::ResourceConfirmsFloor { slot } => {
            format!(
                "The resource confirms the floor {} of slot {slot}",
                after.resource_floors[usize::from(slot)]
            )
        }
        Step::AdminBreaksLock { client } => format!("An admin asks to break the lock of {}", name(client)),
        Step::Commit { flight: committed, grants } => {
            let unsent = if grants == Grants::Unsent { ", while no waiter is connected" } else { "" };
            format!("The log commits {}{unsent}", flight(world, committed))
        }
        Step::CallbackRuns => "The leader handles the result of that entry".to_owned(),
        Step::OutcomeIsUnknown { flight: lost } => {
            format!("The node gives up waiting for {}", flight(world, lost))
        }
        Step::Election { node } => format!("Node {node} is elected"),
    }
}

fn flight(world: &World<'_>, flight: Flight) -> String {
    let what = flight.command.map_or("the keepalive".to_owned(), |id| command(world.tables.commands.get(id)));
    match flight.owner {
        Owner::Client(call) => {
            let seconds = u32::from(call.sent) * world.scenario.step_ms / 1_000;
            format!("{what} of {}, sent to node {} at {seconds} s", name(call.client), call.node)
        }
        Owner::Nobody => format!("{what}, for which nobody waits"),
        Owner::Clock { .. } => what,
    }
}

fn command(command: &Command) -> String {
    let of = |session: SessionId| name(client_of(session)).to_string();
    match command {
        Command::Acquire(_) => "the request".to_owned(),
        Command::Release(_) => "the release".to_owned(),
        Command::RecordKeepalives(_) => "the keepalive".to_owned(),
        Command::ExpireSessions(expire) => {
            let names: Vec<String> = expire.sessions.iter().map(|expiry| of(expiry.session)).collect();
            format!("the expiry of {} (epoch {})", names.join(" and "), expire.epoch.0)
        }
        Command::ExpireUnnotified(expire) => {
            format!(
                "the expiry of {} without a lock-delay (epoch {})",
                of(expire.expiry.session),
                expire.epoch.0
            )
        }
        Command::EndLockDelay(end) => format!("the end of the lock-delay that entry {} began", end.began.0),
        Command::ConfirmFloor(confirm) => format!("the floor {}", confirm.floor),
        Command::BreakLock(request) => format!("the break of token {}", request.token),
        Command::Tick(_) => "the tick of a minute".to_owned(),
        other => format!("{other:?}"),
    }
}

fn effects(before: &[Client; 3], after: &[Client; 3]) -> String {
    let mut text = String::new();
    for (client, (before, after)) in (0..).zip(before.iter().zip(after)) {
        let granted = format!("gets slot {} with token {}", after.slot, after.token);
        let changes = [
            (after.expired_at != before.expired_at, "expires"),
            (before.holds && !after.holds, "no longer holds the lock"),
            (after.token != before.token, granted.as_str()),
            (after.knows_grant && !before.knows_grant, "learns of its grant"),
            (after.renewed_at != before.renewed_at, "hears that its lease is renewed"),
        ];
        let changes: Vec<&str> =
            changes.into_iter().filter_map(|(has, change)| has.then_some(change)).collect();
        if !changes.is_empty() {
            text += &format!(" {} {}.", name(client), changes.join(" and "));
        }
    }
    text
}

fn name(client: u8) -> char {
    char::from(b'A' + client)
}
