//! Lists the jobs that must succeed once for each key, and their runs.

use palisade_core::ids::{LockName, Slot, WallTime};
use palisade_core::job_details::JobOptions;
use palisade_core::job_timeline::Gap;
use palisade_core::jobs::JobSummary;
use palisade_core::rights::Rights;
use palisade_core::runs::{Label, Outcome, Run, recorded_keys};
use palisade_core::table::LockTable;
use palisade_proto::convert::view::JobList;
use palisade_proto::convert::watch::{self, HistoryQuery};
use palisade_proto::v1::{self, response};
use palisade_raft::Proposal;

use super::Call;
use super::lists::page;

impl Call<'_> {
    pub(crate) fn list_runs(&self, request: &v1::ListRunsRequest) -> Option<Proposal> {
        let v1::ListRunsRequest { lock, limit, before } = request.clone();
        match watch::get_history(&v1::GetHistoryRequest { lock, limit, before }) {
            Ok(query) => self.read_list(move |node, table| {
                response::Result::ListRuns(runs(table, &query, node.state.wall_time()))
            }),
            Err(bad) => self.fail(bad),
        }
    }

    pub(crate) fn list_jobs(&self, request: &v1::ListJobsRequest) -> Option<Proposal> {
        let rights = self.rights();
        match JobList::new(request) {
            Ok(list) => self.read_in_background(move |node, table| {
                response::Result::ListJobs(jobs(table, &list, &rights, node.state.wall_time()))
            }),
            Err(bad) => self.fail(bad),
        }
    }
}

fn jobs(table: &LockTable, list: &JobList, rights: &Rights, now: WallTime) -> v1::ListJobsResponse {
    let is_listed = |job: &JobSummary<'_>| {
        job.lock.as_str().to_lowercase().contains(&list.search)
            && rights.may_observe(job.lock.as_str())
            && is_known(table, job)
    };
    let is_late = |job: &JobSummary<'_>| table.is_job_late(job.lock, now);
    let position = |job: &JobSummary<'_>| {
        if is_late(job) { JobList::late_position(job) } else { JobList::position(job) }
    };
    let listed = table.jobs().chain(table.jobs_without_runs()).filter(is_listed);
    let mut all: Vec<_> = listed.map(|job| (position(&job), job)).collect();
    all.sort_by(|a, b| a.0.cmp(&b.0));
    let rest = &all[all.partition_point(|(position, _)| *position <= list.cursor)..];
    let mut more = rest.len() > list.limit;
    let jobs = rest.iter().take(list.limit).map(|(_, summary)| job(table, summary, now));
    let jobs = page(jobs, &mut more);
    let last = rest[..jobs.len()].last().filter(|_| more);
    v1::ListJobsResponse {
        jobs,
        next: last.map(|(position, _)| position.clone()).unwrap_or_default(),
        total: all.len() as u32,
        failed: all.partition_point(|(_, job)| job.has_failed()) as u32,
        late: all.iter().filter(|(_, job)| is_late(job)).count() as u32,
    }
}

/// An empty list alone can be anybody's checkpoint.
fn is_known(table: &LockTable, job: &JobSummary<'_>) -> bool {
    job.last_run.is_some()
        || running(table, job.lock).is_some()
        || table.last_key(job.lock).is_some()
        || table.job_details(job.lock).options != JobOptions::default()
}

fn job(table: &LockTable, summary: &JobSummary<'_>, now: WallTime) -> v1::Job {
    let details = table.job_details(summary.lock);
    let timeline = table.job_timeline(summary.lock);
    let gap = |gap: &Gap| v1::JobGap { first_at_us: gap.first.0, resumed_at_us: gap.resumed.0 };
    v1::Job {
        lock: summary.lock.as_str().to_owned(),
        last_run: summary.last_run.map(|run| ended(table, run)),
        last_success: summary.last_success.map(|run| ended(table, run)),
        running: running(table, summary.lock),
        schedule: details.options.schedule.map(|schedule| v1::JobSchedule {
            expression: schedule.expression,
            zone: schedule.zone,
            due_at_us: schedule.due.0,
            grace_ms: schedule.grace.0,
            missed_at_us: details.missed.map_or(0, |missed| missed.0),
            skipped_times: timeline.gaps.iter().map(gap).collect(),
            early_keys: timeline.early_keys,
        }),
        late: table.is_job_late(summary.lock, now),
        successes: details.successes,
        skipped: details.skipped,
        last_key: table.last_key(summary.lock).unwrap_or_default(),
        keeps_keys: details.options.keeps_keys,
        keeps_month_keys: table.keeps_month_keys(summary.lock, now),
    }
}

fn runs(table: &LockTable, query: &HistoryQuery, now: WallTime) -> v1::ListRunsResponse {
    let checkpoint = table.slot_memory(&query.lock, Slot(0)).and_then(|memory| memory.checkpoint.as_ref());
    let checkpoint = checkpoint.filter(|_| !table.has_plain_list(&query.lock));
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
    let summary = table.job(&query.lock);
    let job = is_known(table, &summary).then(|| job(table, &summary, now));
    v1::ListRunsResponse { runs, more, running: running(table, &query.lock), done_keys, job }
}

pub(super) fn ended(table: &LockTable, run: &Run) -> v1::Run {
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
