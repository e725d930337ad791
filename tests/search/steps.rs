//! Lists the events that can happen next.

use crate::scenario::Scenario;
use crate::state::{Flight, Grants, News, Owner, State, Step};

pub(crate) fn possible(scenario: &Scenario, state: &State) -> Vec<Step> {
    let left = state.left;
    let mut steps = vec![Step::ClockIsAsked { node: state.leader() }];
    steps.extend((left.time_steps > 0).then_some(Step::TimePasses));
    // The apply loop runs the callback of an entry before the next entry. Only another thread could ask the clock meanwhile.
    if state.callback.is_some() {
        steps.push(Step::CallbackRuns);
        return steps;
    }
    steps.extend(state.former_table.map(|_| Step::ClockIsAsked { node: 0 }));
    if left.elections > 0 {
        steps.extend((state.leader()..2).map(|node| Step::Election { node }));
    }
    if left.floors > 0 {
        steps.extend((0..scenario.capacity as u8).map(|slot| Step::ResourceConfirmsFloor { slot }));
    }
    for client in 0..scenario.clients.len() as u8 {
        steps.extend(of_client(state, client));
    }
    for flight in &state.flights {
        steps.extend(of_flight(state, *flight));
    }
    steps
}

fn of_client(state: &State, client: u8) -> impl Iterator<Item = Step> {
    let (left, known) = (state.left, state.clients[usize::from(client)]);
    let steps = [
        (left.keepalives > 0, Step::KeepaliveArrives { client }),
        (left.repeats > 0, Step::AcquireArrives { client }),
        (left.releases > 0 && known.knows_grant && !known.has_sent_release, Step::ReleaseArrives { client }),
        (left.breaks > 0 && known.holds, Step::AdminBreaksLock { client }),
        (!known.knows_grant, Step::ClientAsksForHolds { client }),
    ];
    steps.into_iter().filter_map(|(is_possible, step)| is_possible.then_some(step))
}

fn of_flight(state: &State, flight: Flight) -> impl Iterator<Item = Step> {
    let is_in_log = flight.command.is_some();
    let is_at_former = matches!(flight.owner, Owner::Client(call) if call.node != state.leader());
    let steps = [
        (state.left.unknowns > 0 && flight.owner != Owner::Nobody, Step::OutcomeIsUnknown { flight }),
        (is_in_log, Step::Commit { flight, grants: Grants::Sent }),
        (is_in_log, Step::Commit { flight, grants: Grants::Unsent }),
        (!is_in_log, Step::KeepaliveIsAnswered { flight, news: News::Nothing }),
        (!is_in_log, Step::KeepaliveIsAnswered { flight, news: News::Latest }),
        (!is_in_log && is_at_former, Step::KeepaliveIsAnswered { flight, news: News::Former }),
    ];
    steps.into_iter().filter_map(|(is_possible, step)| is_possible.then_some(step))
}
