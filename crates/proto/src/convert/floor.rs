//! Converts the messages of floor watches. A floor watch streams the token floor of each slot to a resource: the lowest
//! token that can still be valid (docs/fence/floor-watch.md).

use palisade_core::floors::{FloorState, SlotFloor};
use palisade_core::ids::{LockName, ResourceName, Slot};

use super::watch::{Filter, From, filter, position_from};
use super::{BadArgument, common};
use crate::v1;

/// Returns which floors to watch, and where to start.
pub fn watch_floors(request: &v1::WatchFloorsRequest) -> Result<(Filter, From), BadArgument> {
    let from = match &request.after {
        Some(position) => From::After(position_from(position)?),
        None => From::Snapshot,
    };
    Ok((filter(&request.lock, &request.prefix)?, from))
}

/// Converts the state of a slot to its message. A held slot sets only `held`. A slot whose lock-delay waits for
/// confirmations of resources sets `floor` and `resources`. If all three are empty, the slot is free, or in a
/// lock-delay that can't end early.
pub fn slot(slot_floor: &SlotFloor) -> v1::SlotFloor {
    let mut wire = v1::SlotFloor {
        lock: slot_floor.lock.as_str().to_owned(),
        slot: slot_floor.slot.0,
        ..v1::SlotFloor::default()
    };
    match &slot_floor.state {
        FloorState::Held(token) => wire.held = token.get(),
        FloorState::AwaitingResources { floor, resources } => {
            wire.floor = floor.get();
            wire.resources = resources.iter().map(|resource| resource.as_str().to_owned()).collect();
        }
        FloorState::Open => {}
    }
    wire
}

pub fn slot_from(wire: &v1::SlotFloor) -> Result<SlotFloor, BadArgument> {
    let state = match (wire.held, &wire.resources[..]) {
        (0, []) => FloorState::Open,
        (0, resources) => FloorState::AwaitingResources {
            floor: common::token_from(wire.floor)?,
            resources: resources.iter().map(|name| ResourceName::new(name)).collect::<Result<_, _>>()?,
        },
        (token, _) => FloorState::Held(common::token_from(token)?),
    };
    Ok(SlotFloor { lock: LockName::new(&wire.lock)?, slot: Slot(wire.slot), state })
}

#[cfg(test)]
mod tests {
    use palisade_core::token::Token;

    use super::*;

    #[test]
    fn slot_floor_can_be_converted_back() {
        let token = |number| Token::new(number).expect("a valid token");
        let resources = vec![ResourceName::new("orders-db").expect("a valid name")];
        let all = [
            FloorState::Held(token(34)),
            FloorState::AwaitingResources { floor: token(40), resources },
            FloorState::Open,
        ];
        for state in all {
            let lock = LockName::new("orders/7").expect("a valid name");
            let slot_floor = SlotFloor { lock, slot: Slot(2), state };
            assert_eq!(slot_from(&slot(&slot_floor)), Ok(slot_floor));
        }
        let without_floor = v1::SlotFloor { resources: vec!["g".to_owned()], ..slot_of("orders/7") };
        assert!(slot_from(&without_floor).is_err());
        assert!(slot_from(&slot_of("")).is_err());
    }

    fn slot_of(lock: &str) -> v1::SlotFloor {
        v1::SlotFloor { lock: lock.to_owned(), ..v1::SlotFloor::default() }
    }

    #[test]
    fn floor_watch_starts_with_a_snapshot_by_default() {
        let start_of = |after| {
            let request =
                v1::WatchFloorsRequest { prefix: "orders/".to_owned(), after, ..Default::default() };
            watch_floors(&request).map(|(_, from)| from)
        };
        assert_eq!(start_of(None), Ok(From::Snapshot));
        let after = v1::LogPosition { incarnation: String::new(), index: 7 };
        assert!(matches!(start_of(Some(after)), Ok(From::After(_))));
    }
}
