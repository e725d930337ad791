//! Lists the runs of a job that must succeed once for each key.

use palisade_core::ids::{LockName, Slot};
use palisade_core::runs::{Label, Outcome, Run, recorded_keys};
use palisade_core::table::LockTable;
use palisade_proto::convert::watch::{self, HistoryQuery};
use palisade_proto::v1::{self, response};
use palisade_raft::Proposal;

use super::Call;
use super::lists::page;

impl Call<'_> {
    pub(crate) fn list_runs(&self, request: &v1::ListRunsRequest) -> Option<Proposal> {
        let v1::ListRunsRequest { lock, limit, before } = request.clone();
        match watch::get_history(&v1::GetHistoryRequest { lock, limit, before }) {
            Ok(query) => self.read_list(move |_, table| response::Result::ListRuns(runs(table, &query))),
            Err(bad) => self.fail(bad),
        }
    }
}

fn runs(table: &LockTable, query: &HistoryQuery) -> v1::ListRunsResponse {
    let checkpoint = table.slot_memory(&query.lock, Slot(0)).and_then(|memory| memory.checkpoint.as_ref());
    let done_keys =
        checkpoint.map(|checkpoint| recorded_keys(checkpoint.data.as_bytes())).unwrap_or_default();
    let mut all: Vec<&Run> = table.runs().of_lock(&query.lock).collect();
    // The last success may be from before cluster version 4. Then the token of the checkpoint leads to its hold.
    let earlier = checkpoint
        .filter(|checkpoint| !done_keys.is_empty() && all.iter().all(|run| run.hold.token > checkpoint.token))
        .and_then(|checkpoint| {
            let mut holds = table.history().others().chain(table.history().expired());
            let hold = holds.find(|hold| hold.token == checkpoint.token && hold.lock == query.lock)?;
            Run::of(hold, None, Some(checkpoint))
        });
    all.extend(&earlier);
    all.retain(|run| query.before.is_none_or(|before| run.hold.number < before));
    let mut more = all.len() > query.limit;
    let runs = page(all.into_iter().take(query.limit).map(|run| ended(table, run)), &mut more);
    v1::ListRunsResponse { runs, more, running: running(table, &query.lock), done_keys }
}

fn ended(table: &LockTable, run: &Run) -> v1::Run {
    let outcome = match run.outcome {
        Outcome::Done => v1::run::Outcome::Done,
        Outcome::Skipped => v1::run::Outcome::Skipped,
        Outcome::Failed => v1::run::Outcome::Failed,
        Outcome::Lost => v1::run::Outcome::Lost,
    };
    let hold = Some(watch::ended_hold(&run.hold, table.header().token_base));
    v1::Run { key: run.key.clone(), outcome: outcome.into(), detail: run.detail.clone(), hold }
}

fn running(table: &LockTable, lock: &LockName) -> Option<v1::Run> {
    let tenure = table.lock(lock)?.slots.get(&Slot(0))?.tenure()?;
    let (id, holder) = tenure.holders.first_key_value()?;
    let session = table.session(id.session)?;
    let label = Label::split(session.acquisitions.get_full(id.number)?.options.metadata.as_bytes()).1?;
    let hold = v1::EndedHold {
        lock: lock.as_str().to_owned(),
        session: id.session.0,
        number: id.number.0,
        client: session.client.as_str().to_owned(),
        token: tenure.token.get(),
        granted_at_us: holder.granted_at.0,
        ..v1::EndedHold::default()
    };
    let outcome = v1::run::Outcome::Running.into();
    Some(v1::Run { key: label.key.to_owned(), outcome, detail: String::new(), hold: Some(hold) })
}
