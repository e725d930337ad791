//! Carries out an event. It passes messages between the clients, the log and the clocks, and leaves the decisions to them.

use std::collections::HashSet;
use std::rc::Rc;

use palisade_core::command::Command;
use palisade_core::event::{Event, LockEvent};
use palisade_core::ids::{Slot, Term};
use palisade_core::reply::{Applied, Reply};
use palisade_core::table::LockTable;
use palisade_host::Moment;

use crate::checks::{self, Verdict};
use crate::clocks::{Clocks, Input, Output};
use crate::commands;
use crate::lease::Proof;
use crate::pool::Id;
use crate::scenario::Scenario;
use crate::state::{Call, Callback, Flight, Grants, News, Owner, State, Step};
use crate::tables::{Tables, floors};

/// A millisecond by the clock of a node, which is 1 % fast.
const NODE_NANOS_PER_MILLI: u64 = 1_010_000;

/// A table, and the token, the slot and the `holds` of each client.
type Holders = (Id<LockTable>, [(u8, u8, bool); 3]);

pub(crate) struct World<'a> {
    pub(crate) scenario: &'a Scenario,
    pub(crate) tables: Tables,
    clocks: Clocks,
    /// What has passed `check_table`.
    checked: HashSet<Holders>,
}

impl<'a> World<'a> {
    pub(crate) fn new(scenario: &'a Scenario) -> Self {
        Self { scenario, tables: Tables::new(), clocks: Clocks::new(), checked: HashSet::new() }
    }

    pub(crate) fn start(&mut self) -> Result<State, String> {
        let mut state = State {
            table: Tables::empty(),
            former_table: None,
            clocks: [self.clocks.fresh(); 2],
            term: 0,
            now: 0,
            flights: Vec::new(),
            callback: None,
            clients: Default::default(),
            resource_floors: [0; 2],
            left: self.scenario.budgets,
        };
        self.apply_now(&mut state, commands::bootstrap())?;
        self.elect(&mut state, 0)?;
        let clients = 0..self.scenario.clients.len() as u8;
        for client in clients.clone() {
            self.apply_now(&mut state, commands::open(self.scenario, client))?;
        }
        for client in clients {
            self.request(&mut state, client, commands::acquire(self.scenario, client));
            let flight = state.flights.remove(0);
            self.commit(&mut state, flight, Grants::Sent)?;
            self.run_callback(&mut state);
        }
        assert!(state.clients[0].knows_grant);
        Ok(state)
    }

    pub(crate) fn take(&mut self, state: &mut State, step: Step) -> Verdict {
        spend(state, step);
        match step {
            Step::TimePasses => state.now += 1,
            Step::ClockIsAsked { node } => self.ask_clock(state, node),
            Step::KeepaliveArrives { client } => self.keepalive(state, client),
            Step::KeepaliveIsAnswered { flight, news } => self.answer_keepalive(state, flight, news),
            Step::ClientAsksForHolds { client } => {
                self.tell_holds(state, state.leader(), client, state.table)
            }
            Step::AcquireArrives { client } => {
                self.request(state, client, commands::acquire(self.scenario, client))
            }
            Step::ReleaseArrives { client } => {
                let known = &mut state.clients[usize::from(client)];
                known.has_sent_release = true;
                let release = commands::release(client, *known);
                self.request(state, client, release);
            }
            Step::ResourceConfirmsFloor { slot } => {
                let floor = floors(&self.tables.get(state.table))[usize::from(slot)];
                state.resource_floors[usize::from(slot)] = floor.get() as u8;
                self.propose(state, commands::confirm_floor(Slot(slot.into()), floor));
            }
            Step::AdminBreaksLock { client } => {
                self.propose(state, commands::break_lock(state.clients[usize::from(client)]));
            }
            Step::Commit { flight, grants } => self.commit(state, flight, grants)?,
            Step::CallbackRuns => self.run_callback(state),
            Step::OutcomeIsUnknown { flight } => self.give_up(state, flight),
            Step::Election { node } => self.elect(state, node)?,
        }
        state.flights.sort();
        checks::check_promises(self.scenario, state)
    }

    fn moment(&self, state: &State) -> Moment {
        Moment::from_nanos(u64::from(state.now) * u64::from(self.scenario.step_ms) * NODE_NANOS_PER_MILLI)
    }

    fn clock(&mut self, state: &mut State, node: u8, input: Input) -> Output {
        self.clocks.call(&mut state.clocks[usize::from(node)], input, &mut self.tables)
    }

    fn propose(&mut self, state: &mut State, command: Command) {
        state.flights.push(Flight { command: Some(self.tables.commands.put(command)), owner: Owner::Nobody });
    }

    fn ask_clock(&mut self, state: &mut State, node: u8) {
        let Output::Due(due) = self.clock(state, node, Input::Due(self.moment(state))) else { return };
        let owner = Owner::Clock { node };
        state.flights.extend(due.into_iter().map(|command| Flight { command: Some(command), owner }));
    }

    fn request(&mut self, state: &mut State, client: u8, command: Command) {
        let (node, command) = (state.leader(), self.tables.commands.put(command));
        let input = Input::BeginRequest(self.moment(state), client, command);
        let Output::Begun(activity, _) = self.clock(state, node, input) else { return };
        let call = Call { client, node, is_keepalive: false, sent: state.now, activity };
        state.flights.push(Flight { command: Some(command), owner: Owner::Client(call) });
    }

    fn keepalive(&mut self, state: &mut State, client: u8) {
        let (node, input) = (state.leader(), Input::BeginKeepalive(self.moment(state), client));
        let Output::Begun(activity, proof) = self.clock(state, node, input) else { return };
        let command =
            (proof == Proof::LogEntry).then(|| self.tables.commands.put(commands::keepalive(client)));
        let call = Call { client, node, is_keepalive: true, sent: state.now, activity };
        state.flights.push(Flight { command, owner: Owner::Client(call) });
    }

    fn answer_keepalive(&mut self, state: &mut State, flight: Flight, news: News) {
        let Owner::Client(call) = flight.owner else { return };
        if self.clock(state, call.node, Input::ConfirmKeepalive(call.activity)) == Output::Refused {
            return;
        }
        tell_renewed(state, call);
        let table = match news {
            News::Nothing => None,
            News::Latest => Some(state.table),
            News::Former => state.former_table,
        };
        if let Some(table) = table {
            self.tell_holds(state, call.node, call.client, table);
        }
    }

    fn tell_holds(&mut self, state: &mut State, node: u8, client: u8, table: Id<LockTable>) {
        let is_told = self.clock(state, node, Input::Notify(client, table)) == Output::Granted;
        state.clients[usize::from(client)].knows_grant |= is_told;
    }

    fn commit(&mut self, state: &mut State, flight: Flight, grants: Grants) -> Verdict {
        let applied = self.apply(state, flight.command.expect("only a command is committed"), grants)?;
        let proposer = match flight.owner {
            Owner::Client(Call { node, .. }) | Owner::Clock { node } => Some(node),
            Owner::Nobody => None,
        };
        // A former leader never learns the result.
        if proposer == Some(state.leader()) {
            let has_granted = matches!(applied.reply, Reply::Granted(_));
            state.callback = Some(Callback { flight, has_renewed: applied.renewed.is_some(), has_granted });
        }
        Ok(())
    }

    fn run_callback(&mut self, state: &mut State) {
        let Some(Callback { flight, has_renewed, has_granted }) = state.callback.take() else { return };
        match (flight.owner, flight.command) {
            (Owner::Client(call), _) if call.is_keepalive => {
                self.answer_keepalive(state, flight, News::Nothing)
            }
            (Owner::Client(call), _) => {
                self.clock(state, call.node, Input::EndRequest(call.activity, Some(state.table)));
                state.clients[usize::from(call.client)].knows_grant |= has_granted;
                if has_renewed {
                    tell_renewed(state, call);
                }
            }
            (Owner::Clock { node }, Some(command)) => {
                self.clock(state, node, Input::Committed(self.moment(state), command));
            }
            (Owner::Clock { .. } | Owner::Nobody, _) => {}
        }
    }

    /// Tells the owner of a flight that its outcome is unknown. Its command can still be committed.
    fn give_up(&mut self, state: &mut State, flight: Flight) {
        let (node, input) = match (flight.owner, flight.command) {
            (Owner::Client(call), _) if call.is_keepalive => (call.node, Input::EndActivity(call.activity)),
            (Owner::Client(call), _) => (call.node, Input::EndRequest(call.activity, None)),
            (Owner::Clock { node }, Some(command)) => (node, Input::Failed(self.moment(state), command)),
            (Owner::Clock { .. } | Owner::Nobody, _) => return,
        };
        self.clock(state, node, input);
        state.flights.extend(flight.command.map(|_| Flight { owner: Owner::Nobody, ..flight }));
    }

    fn elect(&mut self, state: &mut State, node: u8) -> Verdict {
        if node != state.leader() {
            state.former_table = Some(state.table);
        }
        state.term += 1;
        self.apply_now(state, commands::leader_ready(node, Term(state.term.into())))?;
        self.clock(state, node, Input::Lead(self.moment(state), state.table));
        Ok(())
    }

    fn apply_now(&mut self, state: &mut State, command: Command) -> Verdict {
        let command = self.tables.commands.put(command);
        self.apply(state, command, Grants::Sent).map(drop)
    }

    fn apply(
        &mut self,
        state: &mut State,
        command: Id<Command>,
        grants: Grants,
    ) -> Result<Rc<Applied>, String> {
        let entry = (state.table, command);
        let (table, applied) = self.tables.apply(entry)?;
        state.table = table;
        // The times at which the follower applies entries matter only if it can still become the leader.
        let last = if state.left.elections > 0 { 1 } else { state.leader() };
        for node in state.leader()..=last {
            self.clock(state, node, Input::Applied(self.moment(state), entry));
        }
        for event in &applied.events {
            checks::note_event(self.scenario, state, event)?;
            if let Event::Lock(LockEvent::Granted { grant, waited: true }) = event {
                self.send_grant(state, commands::client_of(grant.acquisition.session), grants);
            }
        }
        if self.checked.insert((table, state.clients.map(|client| (client.token, client.slot, client.holds))))
        {
            checks::check_table(self.scenario, &state.clients, &self.tables.get(table))?;
        }
        Ok(applied)
    }

    fn send_grant(&mut self, state: &mut State, client: u8, grants: Grants) {
        match grants {
            Grants::Sent => state.clients[usize::from(client)].knows_grant = true,
            Grants::Unsent => _ = self.clock(state, state.leader(), Input::GrantUnsent(client)),
        }
    }
}

fn tell_renewed(state: &mut State, call: Call) {
    let client = &mut state.clients[usize::from(call.client)];
    client.renewed_at = client.renewed_at.max(call.sent);
}

/// Counts a step against its budget, and removes the flight that it ends.
fn spend(state: &mut State, step: Step) {
    let left = &mut state.left;
    match step {
        Step::TimePasses => left.time_steps -= 1,
        Step::KeepaliveArrives { .. } => left.keepalives -= 1,
        Step::AcquireArrives { .. } => left.repeats -= 1,
        Step::ReleaseArrives { .. } => left.releases -= 1,
        Step::ResourceConfirmsFloor { .. } => left.floors -= 1,
        Step::AdminBreaksLock { .. } => left.breaks -= 1,
        Step::Election { .. } => left.elections -= 1,
        Step::OutcomeIsUnknown { .. } => left.unknowns -= 1,
        _ => {}
    }
    if let Step::Commit { flight, .. }
    | Step::KeepaliveIsAnswered { flight, .. }
    | Step::OutcomeIsUnknown { flight } = step
    {
        let at = state.flights.iter().position(|other| *other == flight).expect("the step was possible");
        state.flights.remove(at);
    }
}
