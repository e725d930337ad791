//! A client that reads locks and checks holds at any node, including one that is cut off. Sometimes it acts as an admin, and takes
//! a lock away from its holder.

use std::collections::BTreeMap;
use std::time::Duration;

use palisade_proto::v1::check_result::State;
use palisade_proto::v1::lock_service_client::LockServiceClient;
use palisade_proto::v1::{self, Mode};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::transport::Channel;

use super::actor::Actor;
use super::{DELAYED, PLAIN, SEMAPHORE, SHARED};
use crate::history::{Hold, Told};
use crate::sim::machine::{Outcome, now};
use crate::sim::node::client_address;
use crate::sim::nodes::Nodes;

/// This is longer than most freezes, so that a node that wakes up finds calls to answer.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

type Service = LockServiceClient<Channel>;

pub(super) fn holds_of(lock: &v1::Lock) -> Vec<Hold> {
    let hold = |slot: &v1::Slot| {
        Some(Hold { lock: lock.name.clone(), slot: slot.slot, token: slot.held.as_ref()?.token })
    };
    lock.slots.iter().filter_map(hold).collect()
}

pub(super) async fn run(actor: Actor, nodes: Nodes) -> Outcome {
    let (mut services, mut calls) = (BTreeMap::new(), JoinSet::new());
    while actor.continues() {
        actor.pause(50, 300).await;
        let node = actor.dice.pick(&nodes.in_service());
        // A connection to a machine without power never ends, so replace it now and then.
        if !services.contains_key(&node) || actor.dice.one_in(10) {
            services.insert(
                node,
                Service::new(palisade_host::channel(
                    actor.host.net.clone(),
                    &client_address(node),
                    CALL_TIMEOUT,
                )?),
            );
        }
        let (actor, service) = (actor.clone(), services[&node].clone());
        calls.spawn(async move {
            let start = now();
            if read(&actor, service).await.is_none() {
                actor.unknown(start, "read or check");
            }
        });
    }
    calls.join_all().await;
    Ok(())
}

/// Reads a lock. Then checks or revokes one of its holds.
async fn read(actor: &Actor, mut service: Service) -> Option<()> {
    let (start, name) = (now(), actor.dice.pick(&[PLAIN, DELAYED, SHARED, SEMAPHORE]).to_owned());
    let lock = timeout(CALL_TIMEOUT, service.get_lock(v1::GetLockRequest { lock: name.clone() }))
        .await
        .ok()?
        .ok()?;
    let lock = lock.into_inner().lock?;
    let holds = holds_of(&lock);
    actor.told(
        start,
        Told::Holders { lock: name.clone(), tokens: holds.iter().map(|hold| hold.token).collect() },
    );
    let holder = lock.slots.iter().find_map(|slot| slot.held.as_ref()?.holders.first());
    let (Some(hold), Some(holder)) = (holds.into_iter().next(), holder) else { return Some(()) };
    if name != PLAIN && actor.dice.one_in(25) {
        revoke(actor, service, hold, holder.session).await;
    } else if holder.mode() == Mode::Exclusive {
        // By now, the hold may have ended.
        actor.pause(0, 500).await;
        check(actor, service, hold, holder).await?;
    }
    Some(())
}

async fn check(actor: &Actor, mut service: Service, hold: Hold, holder: &v1::Holder) -> Option<()> {
    let (start, &v1::Holder { session, number, mode, grant_index, .. }) = (now(), holder);
    let (lock, slot, token) = (hold.lock.clone(), hold.slot, hold.token);
    let item = v1::CheckItem {
        lock,
        slot: Some(slot),
        mode,
        token,
        session,
        number,
        grant_index,
        ..Default::default()
    };
    let response =
        timeout(CALL_TIMEOUT, service.check(v1::CheckRequest { items: vec![item] })).await.ok()?.ok()?;
    actor.told(
        start,
        Told::Checked { hold, is_current: response.get_ref().results.first()?.state() == State::Current },
    );
    Some(())
}

/// The lock-delay is the default, which must keep the next holder from overlapping with this one.
async fn revoke(actor: &Actor, mut service: Service, hold: Hold, session: u64) {
    let (start, Hold { lock, slot, token }) = (now(), hold.clone());
    let is_confirmed = if actor.dice.one_in(2) {
        let call = service.break_lock(v1::BreakLockRequest { lock, slot, token, lock_delay_ms: None });
        matches!(timeout(CALL_TIMEOUT, call).await, Ok(Ok(_)))
    } else {
        // A success doesn't say whether the session still had this hold.
        let _ = timeout(
            CALL_TIMEOUT,
            service.end_session(v1::EndSessionRequest { session, lock_delay_ms: None }),
        )
        .await;
        false
    };
    actor.told(start, Told::Revoked { hold, is_confirmed });
}
