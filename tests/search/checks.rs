//! Notes what each entry does to the clients, and checks the invariants of the specification.

use palisade_core::event::{Event, LockEvent, SessionEvent};
use palisade_core::ids::Slot;
use palisade_core::mode::Mode;
use palisade_core::reply::{EndReason, Grant};
use palisade_core::table::{CheckResult, ClaimedHold, LockTable};

use crate::commands::{acquisition, client_of, lock, token};
use crate::scenario::Scenario;
use crate::state::{Client, State};
use crate::tables::floors;

pub(crate) type Verdict = Result<(), String>;

fn require(condition: bool, otherwise: &str) -> Verdict {
    if condition { Ok(()) } else { Err(otherwise.to_owned()) }
}

pub(crate) fn note_event(scenario: &Scenario, state: &mut State, event: &Event) -> Verdict {
    match event {
        Event::Session(SessionEvent::Ended { session, ended: EndReason::Expired }) => {
            state.clients[usize::from(client_of(*session))].expired_at = Some(state.now);
        }
        Event::Lock(LockEvent::HoldEnded { acquisition, ended, .. }) => {
            let closed_ms = match ended {
                EndReason::Expired => Some(scenario.lock_delay_ms),
                EndReason::Broken => Some(scenario.ttl_ms + scenario.lock_delay_ms),
                _ => None,
            };
            let client = &mut state.clients[usize::from(client_of(acquisition.session))];
            require(
                closed_ms.is_some() || client.has_sent_release,
                "invariant 4: a hold ended without a cause",
            )?;
            client.holds = false;
            client.closed_until_ms = closed_ms.map(|time| u32::from(state.now) * scenario.step_ms + time);
        }
        Event::Lock(LockEvent::Granted { grant, .. }) => note_grant(scenario, state, grant)?,
        _ => {}
    }
    Ok(())
}

fn note_grant(scenario: &Scenario, state: &mut State, grant: &Grant) -> Verdict {
    let (holder, part) = (usize::from(client_of(grant.acquisition.session)), &grant.parts[0]);
    let (token, slot) = (part.token.get() as u8, part.slot.0 as u8);
    let (now_ms, floor) = (u32::from(state.now) * scenario.step_ms, state.resource_floors[usize::from(slot)]);
    require(state.clients[holder].token == 0, "invariant 3: one request was granted twice")?;
    require(u32::from(slot) < scenario.capacity, "a slot above the capacity was granted")?;
    let is_served = |client: &Client| client.token != 0 || client.expired_at.is_some();
    require(state.clients[..holder].iter().all(is_served), "invariant 7: a waiter was overtaken")?;
    for (other, role) in state.clients.iter_mut().zip(scenario.clients) {
        let joins = part.mode == Mode::Shared && role.mode == Mode::Shared && token == other.token;
        if other.token == 0 || other.slot != slot || joins {
            continue;
        }
        require(token > other.token, "invariant 1: a token didn't rise")?;
        require(!other.holds, "invariant 1: two tenures overlap")?;
        let is_fenced = role.is_fenced && floor > other.token;
        other.is_delay_cut |= other.closed_until_ms.is_some_and(|end| now_ms < end) && !is_fenced;
    }
    state.clients[holder] = Client { token, slot, holds: true, ..state.clients[holder] };
    Ok(())
}

/// Compares what the table tells resources with what has happened to the clients.
pub(crate) fn check_table(scenario: &Scenario, clients: &[Client], table: &LockTable) -> Verdict {
    for (number, client) in clients.iter().enumerate().filter(|(_, client)| client.token != 0) {
        let hold = ClaimedHold {
            lock: lock(),
            slot: Slot(client.slot.into()),
            mode: scenario.clients[number].mode,
            token: token(client.token),
            acquisition: acquisition(number as u8),
        };
        require(
            (table.check(&hold) == CheckResult::Current) == client.holds,
            "invariant 8: `check` is wrong",
        )?;
        let tenure = (client.slot, client.token);
        let is_valid = clients.iter().any(|other| other.holds && (other.slot, other.token) == tenure);
        let floor = floors(table)[usize::from(client.slot)];
        require((hold.token >= floor) == is_valid, "a token floor is wrong")?;
    }
    Ok(())
}

/// Compares what the clients have been told with what has happened to them.
pub(crate) fn check_promises(scenario: &Scenario, state: &State) -> Verdict {
    for client in &state.clients {
        let lease_end_ms = u32::from(client.renewed_at) * scenario.step_ms + scenario.ttl_ms;
        let is_early = client.expired_at.is_some_and(|at| u32::from(at) * scenario.step_ms < lease_end_ms);
        require(!is_early, "invariant 5: a session expired within a lease that its client was promised")?;
        let is_cut = client.is_delay_cut && client.knows_grant;
        require(!is_cut, "invariant 6: the lock-delay of a client that knows of its grant was cut short")?;
    }
    Ok(())
}
