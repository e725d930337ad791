// Lists the jobs that must succeed once for each key, the failed ones first. The node searches and sorts them.

import { findAccessToken, noRightToObserve, partialView, pending } from './access.js';
import { fromMicros, get, poll } from './api.js';
import { address, column, h, lockAddress, lockLink, named, note, phrase, table } from './dom.js';
import { ago, number, plural } from './format.js';
import { result } from './runs.js';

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
    const label = { placeholder: 'Job', 'aria-label': 'Find a job by its name' };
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

function count({ jobs, total, failed }) {
  const all = `${plural(total, 'job')}, ${number(failed)} failed`;
  return jobs.length < total ? `${jobs.length} of ${all}. Type to find others.` : all;
}

export function jobTable({ jobs, search }) {
  if (!jobs.length && search) return note('No job matches.');
  if (!jobs.length) return note('No job has run in this cluster. Try ', h('code', 'palisade lock nightly --once today -- true'));
  const wide = ['Key', 'Where'].map((name) => column(name, { class: 'wide' }));
  return table('jobs', [column('Job'), column('Last run'), wide, column('Last success')], jobs.map(row));
}

const ended = (run) => ago(fromMicros(run.hold.ended_at_us));

function row({ lock, last_run: last, last_success: success, running }) {
  const run = last ?? running;
  return h(
    'tr',
    { 'data-key': lock },
    h('th', { scope: 'row' }, lockLink(lock)),
    h('td', result(run), last && h('small', ended(last), running && ', running again')),
    h('td', { class: 'wide' }, named(run.key)),
    h('td', { class: 'wide' }, named(run.hold.client)),
    h('td', success ? ended(success) : '–'),
  );
}

/** Returns the items of the overview for the failed jobs in a response of `list_jobs`. */
export function failedJobItems({ jobs, failed }) {
  const item = ({ lock, last_run: run }) =>
    h('li', ended(run), h('p', phrase`The job ${lockLink(lock)} for ${named(run.key)}: ${result(run)}.`));
  const link = h('a', { href: address('jobs') }, `See all ${number(failed)} failed jobs`);
  const more = failed > jobs.length ? [h('li', h('span', 'Now'), h('p', link))] : [];
  return [...jobs.slice(0, failed).map(item), ...more];
}
