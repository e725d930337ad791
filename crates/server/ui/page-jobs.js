// Lists the jobs that must succeed once for each key, the failed and late ones first. The node searches and sorts them.

import { findAccessToken, noRightToObserve, partialView, pending } from './access.js';
import { fromMicros, get, poll } from './api.js';
import { address, column, h, lockAddress, lockLink, named, note, phrase, table } from './dom.js';
import { ago, duration, number, plural } from './format.js';
import { due, isSuccess, recentResults, result, runningFor, scheduleText } from './runs.js';

const ROWS_MAX = 100;
const LOAD_EVERY_MS = 5000;

export const title = () => 'Jobs';

/** Keeps the jobs that match `text()` in `state`. Returns a function to call when the text has changed. */
export function followJobs(page, state, text) {
  return poll(page, state, LOAD_EVERY_MS, async () => {
    const search = text();
    return search === null ? null : { search, ...await get('list_jobs', { search, limit: ROWS_MAX }, page.signal) };
  });
}

export function open(page) {
  const state = {};
  let text = page.query.get('q') ?? '';
  const reload = followJobs(page, state, () => text);
  // Redrawing sets only the `value` attribute, which the browser ignores once the user has typed into the field.
  const field = document.querySelector('.find input');
  if (field) field.value = text;

  function oninput({ target }) {
    // The search text goes into the URL, so drop an access token that was pasted by mistake.
    if (findAccessToken(target.value)) target.value = '';
    text = target.value;
    reload();
    history.replaceState(null, '', address('jobs', { q: text }));
  }

  function onsubmit() {
    const name = firstJob(state, text);
    if (name) page.go(lockAddress(name));
  }

  function view({ me }) {
    if (!me.may.includes('observe')) return [h('h1', 'Jobs'), noRightToObserve(me)];
    const label = { placeholder: 'Job', 'aria-label': 'Find a job by name' };
    const input = h('input', { type: 'search', value: text, autocomplete: 'off', spellcheck: 'false', oninput, ...label });
    const found = h('p', { 'aria-live': text ? 'polite' : 'off' }, state.data && count(state.data));
    return [
      h('h1', 'Jobs'),
      h('form', { class: 'find', role: 'search', onsubmit }, input, found),
      state.data ? jobTable(state.data) : pending(state),
      partialView(me),
    ];
  }
  return { state, view };
}

/** Returns the name of the job that Enter opens, if the result for this text has arrived. */
export function firstJob({ data }, text) {
  const names = data?.search === text ? data.jobs.map((job) => job.lock) : [];
  return names.includes(text) ? text : names[0];
}

function count({ jobs, total, failed, late }) {
  const all = `${plural(total, 'job')}, ${number(failed)} failed, ${number(late ?? 0)} late`;
  return jobs.length < total ? `${jobs.length} of ${all}. Type to find others.` : all;
}

export function jobTable({ jobs, search }) {
  if (!jobs.length && search) return note('No job matches.');
  if (!jobs.length) {
    return note('No job has run in this cluster. Try ', h('code', 'palisade lock nightly --schedule @daily --skip-overtaken -- true'));
  }
  const wide = (name) => column(name, { class: 'wide' });
  const columns = [column('Job'), column('Result'), wide('Last runs'), wide('Key and machine'), wide('Next run')];
  return table('jobs', [columns, wide('Last success')], jobs.map(row));
}

const ended = (run) => ago(fromMicros(run.hold.ended_at_us));
const took = ({ hold }) => duration(fromMicros(hold.ended_at_us - hold.granted_at_us));

function row(job) {
  const { lock, last_success: success, schedule } = job;
  const run = job.running ?? job.last_run;
  const skipped = () => job.skipped > 0 && h('small', `${plural(job.skipped, 'invocation')} skipped since`);
  const isBehind = success && (job.late || job.running || hasFailed(job));
  const earlier = isBehind && h('small', { class: 'narrow' }, phrase`last success ${ended(success)}`);
  return h(
    'tr',
    { 'data-key': lock },
    h('th', { scope: 'row' }, lockLink(lock), h('div', { class: 'narrow' }, recentResults(job), skipped())),
    h('td', status(job), earlier),
    h('td', { class: 'wide' }, recentResults(job), skipped()),
    h('td', { class: 'wide' }, named(run?.key ?? job.last_key), run && h('small', named(run.hold.client))),
    h('td', { class: 'wide' }, schedule ? [due(schedule), h('small', scheduleText(schedule))] : '–'),
    h('td', { class: 'wide' }, success ? ended(success) : '–'),
  );
}

/** Returns what needs attention first. An earlier success isn't worth a line if the job is late or running. */
function status({ late, schedule, running, last_run: last }) {
  const showsLast = last && (!(late || running) || !isSuccess(last));
  return [
    late && h('div', h('span', { class: 'bad' }, 'Late'), h('small', phrase`due ${due(schedule)}`)),
    running && h('div', result(running), h('small', phrase`for ${runningFor(running)} on ${named(running.hold.client)}`)),
    showsLast && h('div', result(last), h('small', phrase`${ended(last)}, took ${took(last)}`)),
    !(late || running || last) && h('div', 'Unknown', h('small', 'only its keys are known')),
  ];
}

const hasFailed = (job) => job.last_run && !isSuccess(job.last_run);

/** Returns the items of the overview for the failed and late jobs in a response of `list_jobs`. */
export function troubledJobItems({ jobs, failed, late = 0 }) {
  const items = [...jobs.filter(hasFailed).map(failedItem), ...jobs.filter((job) => job.late).map(lateItem)];
  const link = h('a', { href: address('jobs') }, `See all jobs: ${number(failed)} failed, ${number(late)} late`);
  return items.length < failed + late ? [...items, h('li', h('span', 'Now'), h('p', link))] : items;
}

const failedItem = ({ lock, last_run: run }) =>
  h('li', ended(run), h('p', phrase`The job ${lockLink(lock)} for ${named(run.key)}: ${result(run)}.`));

function lateItem({ lock, schedule }) {
  const late = h('span', { class: 'bad' }, 'late');
  return h('li', h('span', 'Now'), h('p', phrase`The job ${lockLink(lock)} is ${late}: a run was due ${due(schedule)}.`));
}
