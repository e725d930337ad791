//! Lists holds that have ended: the history of one lock, and the incidents of all locks. An incident is a hold that its holder
//! lost instead of releasing it.

use std::collections::{BTreeMap, HashMap};

use palisade_core::history::EndedHold;
use palisade_core::ids::{LockName, Slot};
use palisade_core::rights::Rights;
use palisade_core::table::LockTable;
use palisade_core::token::Token;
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
    let next_holders = NextHolders::of(table, &lost);
    let incidents = lost.into_iter().map(|hold| {
        let (next, next_holds) = next_holders.after(hold).unzip();
        let lost = Some(watch::ended_hold(hold, header.token_base));
        v1::Incident { lost, next, next_holds: next_holds.unwrap_or_default() }
    });
    v1::ListIncidentsResponse {
        incidents: page(incidents, &mut more),
        more,
        known_after: watch::known_after(history.expired_known_after(), header.token_base),
        index: header.token_base.at(header.applied),
    }
}

/// Finds the next holder after each incident on a page.
pub(super) struct NextHolders<'a> {
    /// For each slot that appears on the page: all its ended holds, by token.
    ended: HashMap<(&'a LockName, Slot), BTreeMap<Token, &'a EndedHold>>,
    table: &'a LockTable,
}

impl<'a> NextHolders<'a> {
    pub(super) fn of(table: &'a LockTable, page: &[&'a EndedHold]) -> Self {
        let mut ended: HashMap<_, BTreeMap<Token, &EndedHold>> =
            page.iter().map(|hold| ((&hold.lock, hold.slot), BTreeMap::new())).collect();
        for hold in table.history().expired().chain(table.history().others()) {
            if let Some(of_slot) = ended.get_mut(&(&hold.lock, hold.slot)) {
                // Shared holds that overlapped have the same token. The first one found stands for all of them.
                of_slot.entry(hold.token).or_insert(hold);
            }
        }
        Self { ended, table }
    }

    /// Returns the next holder of the slot, and whether it still holds. `None` if there was none yet.
    pub(super) fn after(&self, hold: &EndedHold) -> Option<(v1::Holder, bool)> {
        let of_slot = self.ended.get(&(&hold.lock, hold.slot))?;
        let later = (std::ops::Bound::Excluded(hold.token), std::ops::Bound::Unbounded);
        if let Some((_, next)) = of_slot.range(later).next() {
            let holder = v1::Holder {
                session: next.acquisition.session.0,
                number: next.acquisition.number.0,
                client: next.client.as_str().to_owned(),
                token: next.token.get(),
                granted_at_us: next.granted_at.0,
                ..v1::Holder::default()
            };
            return Some((holder, false));
        }
        let lock = self.table.lock(&hold.lock)?;
        let tenure = lock.slots.get(&hold.slot)?.tenure().filter(|tenure| tenure.token > hold.token)?;
        let (id, holder) = tenure.holders.first_key_value()?;
        let client = self.table.session(id.session).map(|session| session.client.as_str().to_owned());
        let holder = v1::Holder {
            session: id.session.0,
            number: id.number.0,
            client: client.unwrap_or_default(),
            token: tenure.token.get(),
            granted_at_us: holder.granted_at.0,
            ..v1::Holder::default()
        };
        Some((holder, true))
    }
}
