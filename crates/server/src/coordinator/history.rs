//! Lists holds that have ended: the history of one lock, and the incidents of all locks. An incident is a hold that its holder
//! lost instead of releasing it.

use palisade_core::history::{EndedHold, NextHolder, Successor};
use palisade_core::ids::ClientName;
use palisade_core::rights::Rights;
use palisade_core::table::LockTable;
use palisade_proto::convert::watch::{self, IncidentQuery};
use palisade_proto::v1::{self, response};
use palisade_raft::Proposal;

use super::Call;
use super::lists::page;

impl Call<'_> {
    pub(crate) fn get_history(&self, request: &v1::GetHistoryRequest) -> Option<Proposal> {
        let query = match watch::get_history(request) {
            Ok(query) => query,
            Err(bad) => return self.fail(bad),
        };
        self.read_list(move |_, table| {
            let header = table.header();
            let mut history = watch::history_page(table.history(), &query, header.token_base, header.applied);
            history.known_after_us = history.known_after_us.min(header.wall_max.0);
            history.holds = page(history.holds, &mut history.more);
            response::Result::GetHistory(history)
        })
    }

    pub(crate) fn list_incidents(&self, request: &v1::ListIncidentsRequest) -> Option<Proposal> {
        let rights = self.rights();
        match watch::list_incidents(request) {
            Ok(query) => self.read_list(move |_, table| {
                response::Result::ListIncidents(incidents(table, &query, &rights))
            }),
            Err(bad) => self.fail(bad),
        }
    }
}

/// Returns a page of incidents, the latest first.
fn incidents(table: &LockTable, query: &IncidentQuery, rights: &Rights) -> v1::ListIncidentsResponse {
    let (header, history) = (table.header(), table.history());
    let listed = |hold: &&EndedHold| {
        hold.ended_at >= query.since
            && hold.lock.as_str().starts_with(&query.prefix)
            && rights.may_observe(hold.lock.as_str())
    };
    // Despite its name, `expired` also has the holds that were overdue, broken, or ended by an admin.
    let mut lost: Vec<&EndedHold> =
        history.expired_before(query.before).filter(listed).take(query.limit + 1).collect();
    let mut more = lost.len() > query.limit;
    lost.truncate(query.limit);
    v1::ListIncidentsResponse {
        incidents: page(incidents_of(table, &lost), &mut more),
        more,
        known_after: watch::known_after(history.expired_known_after(), header.token_base),
        index: header.token_base.at(header.applied),
    }
}

/// Returns each lost hold with its next holder.
pub(super) fn incidents_of(table: &LockTable, lost: &[&EndedHold]) -> Vec<v1::Incident> {
    let successors = table.history().successors_of(lost);
    lost.iter().zip(successors).map(|(hold, successor)| incident(table, hold, successor)).collect()
}

fn incident(table: &LockTable, lost: &EndedHold, successor: Successor) -> v1::Incident {
    let base = table.header().token_base;
    let next_unknown = successor == Successor::Forgotten;
    let (next, next_holds) = match successor {
        Successor::Ended(next) => (Some(next), false),
        Successor::NotEnded => (later_holder(table, lost), true),
        Successor::Forgotten => (None, false),
    };
    let next = next.map(|next| v1::Holder {
        session: next.acquisition.session.0,
        number: next.acquisition.number.0,
        client: next.client.as_str().to_owned(),
        token: next.token.get(),
        grant_index: base.at(next.grant),
        granted_at_us: next.granted_at.0,
        ..v1::Holder::default()
    });
    let next_holds = next_holds && next.is_some();
    v1::Incident { lost: Some(watch::ended_hold(lost, base)), next, next_holds, next_unknown }
}

/// Returns who holds the slot now, if that tenure began after the lost one.
fn later_holder(table: &LockTable, lost: &EndedHold) -> Option<NextHolder> {
    let slot = table.lock(&lost.lock)?.slots.get(&lost.slot)?;
    let tenure = slot.tenure().filter(|tenure| tenure.token > lost.token)?;
    let (id, holder) = tenure.holders.first_key_value()?;
    let client = table.session(id.session).map_or_else(ClientName::unnamed, |session| session.client.clone());
    Some(NextHolder {
        acquisition: *id,
        client,
        token: tenure.token,
        grant: holder.grant,
        granted_at: holder.granted_at,
    })
}
