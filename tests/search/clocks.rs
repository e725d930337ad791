//! Calls the real lease clock in the ways in which a node does, and remembers each result.

use std::collections::HashMap;

use palisade_core::command::Command;
use palisade_core::table::LockTable;
use palisade_host::Moment;

use crate::commands::{acquisition, session};
use crate::lease::{LeaseClock, PendingActivity, Proof};
use crate::pool::{Id, Pool};
use crate::tables::{Entry, Tables, meta};

/// A function of the clock, with its arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Input {
    Lead(Moment, Id<LockTable>),
    Applied(Moment, Entry),
    Due(Moment),
    Committed(Moment, Id<Command>),
    Failed(Moment, Id<Command>),
    BeginRequest(Moment, u8, Id<Command>),
    /// The request's entry is the last one of this table.
    EndRequest(Id<PendingActivity>, Option<Id<LockTable>>),
    BeginKeepalive(Moment, u8),
    ConfirmKeepalive(Id<PendingActivity>),
    EndActivity(Id<PendingActivity>),
    GrantUnsent(u8),
    Notify(u8, Id<LockTable>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    Done,
    Refused,
    Due(Vec<Id<Command>>),
    Begun(Id<PendingActivity>, Proof),
    /// The client may be told about its holds, and the table has its grant.
    Granted,
}

pub(crate) struct Clocks {
    clocks: Pool<LeaseClock>,
    activities: Pool<PendingActivity>,
    results: HashMap<(Id<LeaseClock>, Input), (Id<LeaseClock>, Output)>,
    /// `due` only counts locks in its table, and a search has too few to reach `EXPIRE_LOCKS_MAX`. With the real table, the
    /// same result would be computed and kept once for each table.
    empty_table: LockTable,
}

impl Clocks {
    pub(crate) fn new() -> Self {
        Self {
            clocks: Pool::new(),
            activities: Pool::new(),
            results: HashMap::new(),
            empty_table: LockTable::new(),
        }
    }

    pub(crate) fn fresh(&mut self) -> Id<LeaseClock> {
        self.clocks.put(LeaseClock::default())
    }

    pub(crate) fn call(&mut self, id: &mut Id<LeaseClock>, input: Input, tables: &mut Tables) -> Output {
        let key = (*id, input);
        if let Some((next, output)) = self.results.get(&key) {
            *id = *next;
            return output.clone();
        }
        let mut clock = self.clocks.get(*id).clone();
        let output = self.run(&mut clock, input, tables).unwrap_or(Output::Refused);
        *id = self.clocks.put(clock);
        self.results.insert(key, (*id, output.clone()));
        output
    }

    /// Returns `None` if the clock refuses.
    fn run(&mut self, clock: &mut LeaseClock, input: Input, tables: &mut Tables) -> Option<Output> {
        match input {
            Input::Lead(now, table) => {
                let table = tables.get(table);
                clock.lead(now, table.header().applied, &table);
            }
            Input::Applied(now, entry) => {
                let (table, applied) = tables.result(entry);
                let table = tables.get(table);
                clock.applied(now, meta(table.header().applied), &applied, &table);
            }
            Input::Due(now) => {
                let due =
                    clock.due(now, &self.empty_table).into_iter().map(|command| tables.commands.put(command));
                return Some(Output::Due(due.collect()));
            }
            Input::Committed(now, command) => clock.committed(now, tables.commands.get(command)),
            Input::Failed(now, command) => clock.failed(now, tables.commands.get(command)),
            Input::BeginRequest(now, client, command) => {
                let activity = clock.begin_request(session(client), tables.commands.get(command), now)?;
                return Some(Output::Begun(self.activities.put(activity), Proof::LogEntry));
            }
            Input::EndRequest(activity, table) => {
                let index = table.map(|table| tables.get(table).header().applied);
                clock.end_request(self.activities.get(activity).clone(), index);
            }
            Input::BeginKeepalive(now, client) => {
                let (activity, proof) = clock.begin_keepalive(session(client), now)?;
                return Some(Output::Begun(self.activities.put(activity), proof));
            }
            Input::ConfirmKeepalive(activity) => {
                clock.confirm_keepalive(self.activities.get(activity).clone()).then_some(())?;
            }
            Input::EndActivity(activity) => clock.end_activity(self.activities.get(activity).clone()),
            Input::GrantUnsent(client) => clock.grant_unsent(acquisition(client)),
            Input::Notify(client, table) => {
                let table = tables.get(table);
                clock.notify(session(client), &table).ok()?;
                return table.check_held(acquisition(client)).ok().map(|_| Output::Granted);
            }
        }
        Some(Output::Done)
    }
}
