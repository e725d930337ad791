//! Lists the causes and effects of incidents: accepted late writes, jobs that ran twice, and pauses that cost a lock.

use std::cmp::Reverse;

use palisade_core::ids::WallTime;
use palisade_core::mode::Mode;
use palisade_core::rights::Rights;
use palisade_core::runs::Outcome;
use palisade_core::table::LockTable;
use palisade_proto::convert::rejections::{Listing, list_rejections};
use palisade_proto::convert::watch;
use palisade_proto::v1::{self, response};
use palisade_raft::Proposal;
use prost::Message;

use super::reads::millis;
use super::{Call, Coordinator};
use crate::monitoring::repeated_runs;

/// Maximum size of each of the three lists, so that together they fit into a page.
const LIST_BYTES_MAX: usize = super::lists::PAGE_BYTES_MAX / 4;

impl Call<'_> {
    pub(crate) fn list_incident_details(&self, request: &v1::ListIncidentDetailsRequest) -> Option<Proposal> {
        let v1::ListIncidentDetailsRequest { prefix, since_us, limit } = request.clone();
        let query = match list_rejections(&v1::ListRejectionsRequest { prefix, since_us, limit }) {
            Ok(listing) => Query { listing, rights: self.rights() },
            Err(bad) => return self.fail(bad),
        };
        self.read_in_background(move |coordinator, table| {
            let mut more = false;
            response::Result::ListIncidentDetails(v1::ListIncidentDetailsResponse {
                accepted_late_writes: query.first(query.late_writes(coordinator, table), &mut more),
                repeated_runs: query.first(query.repeated_runs(table), &mut more),
                pauses: query.first(query.pauses(coordinator, table), &mut more),
                more,
            })
        })
    }
}

struct Query {
    listing: Listing,
    rights: Rights,
}

impl Query {
    fn includes(&self, lock: &str, at: WallTime) -> bool {
        at >= self.listing.since
            && lock.starts_with(self.listing.prefix.as_str())
            && self.rights.may_observe(lock)
    }

    /// Returns as many items as the limits allow. Sets `more` if it leaves out others.
    fn first<M: Message>(&self, items: impl IntoIterator<Item = M>, more: &mut bool) -> Vec<M> {
        let mut list = Vec::new();
        let mut bytes = 0;
        for item in items {
            bytes += item.encoded_len();
            if list.len() == self.listing.limit || bytes > LIST_BYTES_MAX {
                *more = true;
                break;
            }
            list.push(item);
        }
        list
    }

    fn late_writes(&self, coordinator: &Coordinator, table: &LockTable) -> Vec<v1::AcceptedLateWrite> {
        let mut writes = coordinator.leader.rejections.late_writes();
        writes.retain(|write| self.includes(&write.lock, WallTime(write.last_at_us)));
        writes.sort_by_key(|write| Reverse(write.last_at_us));
        name_writers(&mut writes, table);
        writes
    }

    fn repeated_runs(&self, table: &LockTable) -> impl Iterator<Item = v1::RepeatedRun> {
        let mut repeats: Vec<_> =
            table.jobs().flat_map(|job| repeated_runs::of_job(table, job.lock)).collect();
        repeats.retain(|repeat| {
            let hold = &repeat.run.hold;
            repeat.previous.outcome == Outcome::Lost && self.includes(hold.lock.as_str(), hold.ended_at)
        });
        repeats.sort_by_key(|repeat| Reverse(repeat.run.hold.number));
        repeats.into_iter().map(|repeat| v1::RepeatedRun {
            lost: Some(super::runs::ended(table, repeat.previous)),
            repeat: Some(super::runs::ended(table, repeat.run)),
        })
    }

    fn pauses(&self, coordinator: &Coordinator, table: &LockTable) -> impl Iterator<Item = v1::HolderPause> {
        let mut pauses = coordinator.leader.process_health.costly_pauses();
        let lost = table.history().expired_before(None);
        lost.filter(|hold| self.includes(hold.lock.as_str(), hold.ended_at)).filter_map(move |hold| {
            let pause_ms = millis(pauses.remove(&hold.acquisition.session)?);
            Some(v1::HolderPause { lost: Some(watch::ended_hold(hold, table.header().token_base)), pause_ms })
        })
    }
}

/// Takes the names that the resources didn't report from the history. Shared holders have one token, so they stay unnamed.
fn name_writers(writes: &mut [v1::AcceptedLateWrite], table: &LockTable) {
    let mut unnamed: Vec<_> = writes.iter_mut().filter(|write| write.client.is_empty()).collect();
    if unnamed.is_empty() {
        return;
    }
    let holds = table.history().expired().chain(table.history().others());
    for hold in holds.filter(|hold| hold.mode == Mode::Exclusive) {
        let grant = (hold.token.get(), hold.slot.0, hold.lock.as_str());
        for write in
            unnamed.iter_mut().filter(|write| (write.token, write.slot, write.lock.as_str()) == grant)
        {
            hold.client.as_str().clone_into(&mut write.client);
        }
    }
}
