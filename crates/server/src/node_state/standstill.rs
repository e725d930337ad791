//! Finds the reasons for which a node serves nobody although nothing has failed. Each of them needs an admin.

use palisade_core::table::LockTable;
use palisade_proto::v1::init_response::State as InitState;

use super::NodeState;
use crate::monitoring::vitals::Obstacle;

const AWAITS_INIT: &str = "is waiting for `palisade init`; if a cluster existed here, it has lost its disks, so check the data \
    directories first";
const AWAITS_RESTORE: &str = "is waiting for `palisade init --restore` to finish";
const IS_SEPARATE: &str = "serves nobody, because nodes in its --members belong to a separate cluster";

/// Returns the reason for clients and the readiness check, which continues the sentence "this node …".
pub(crate) fn reason(state: &NodeState) -> Option<&'static str> {
    if state.vitals.separation.borrow().is_some() {
        return Some(IS_SEPARATE);
    }
    if state.replica.read(LockTable::is_closed) {
        return Some(AWAITS_RESTORE);
    }
    let awaits_init = state.vitals.obstacle.lock().as_ref().is_some_and(|it| it.init == InitState::Waiting);
    (awaits_init && state.replica.is_pristine()).then_some(AWAITS_INIT)
}

/// Returns the reason for the status, if the node is a member of a cluster.
pub(crate) fn obstacle(state: &NodeState) -> Option<Obstacle> {
    let (is_closed, is_created) =
        state.replica.read(|table| (table.is_closed(), table.header().identity.is_some()));
    if is_closed {
        let fix = "If that command was interrupted or has failed, run it again.";
        return Some(Obstacle::new("waiting for `palisade init --restore` to finish", fix));
    }
    if !is_created && state.replica.leadership().borrow().leads {
        let fix = "If that command was interrupted, start all initial members and run it again.";
        return Some(Obstacle::new("waiting for `palisade init` to finish", fix));
    }
    state.vitals.separation.borrow().clone()
}
