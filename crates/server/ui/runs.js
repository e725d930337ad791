// Shows the runs of a job that must succeed once for each key (docs/use/cron.md). The program has the same rules in
// `display/runs.rs`.

import { fromMicros, get, now } from './api.js';
import { column, h, lockAddress, named, note, phrase, section, table } from './dom.js';
import { ago, duration, moment, number } from './format.js';

const RUNS_LOADED = 1000;
const KEYS_MAX = 32;
/** The limit for the runs of one key, and for the names of the clients that skipped it. */
const RUNS_MAX = 5;
const AROUND_MS = 5000;
const OUTCOMES = {
  running: { text: 'Running', tone: 'running' },
  done: { text: 'Done', tone: 'done' },
  cut: { text: 'Cut short', tone: 'bad' },
  failed: { text: 'Failed', tone: 'bad' },
  lost: { text: 'Lost the lock', tone: 'warn' },
  skipped: { text: 'Skipped', tone: 'skipped' },
};

/** Returns the response of `list_runs`, or null if the lock has no record of a job. */
export function loadRuns({ name, slots }, signal) {
  const hasRecord = slots.some(({ checkpoint }) => checkpoint.startsWith('['));
  return hasRecord ? get('list_runs', { lock: name, limit: RUNS_LOADED }, signal) : null;
}

export const runsOf = (job) => (job ? [job.running ?? [], job.runs].flat() : []);

/** Returns the keys, the latest first, each with the runs that `ran` and those that were `skipped`. */
function keysOf(job) {
  const ran = runsOf(job).filter((run) => run.outcome !== 'skipped');
  const skipped = runsOf(job).filter((run) => run.outcome === 'skipped');
  const keys = new Set([...ran.map((run) => run.key), ...(job?.done_keys.toReversed() ?? [])]);
  return [...keys].slice(0, KEYS_MAX).map((key) => ({
    key,
    ran: ran.filter((run) => run.key === key),
    skipped: skipped.filter((run) => run.key === key),
  }));
}

/** A run that was cut short has recorded its key, but is no success. */
export const isCutShort = (run) => run?.outcome === 'done' && run.detail === 'unfinished processes were stopped';

export function result(run) {
  const { tone, text } = OUTCOMES[isCutShort(run) ? 'cut' : run.outcome];
  return h('span', { class: tone }, text, run.detail && phrase` (${named(run.detail)})`);
}

/** Returns a paragraph about the latest key, or null. */
export function jobSummary(job) {
  const [latest] = keysOf(job);
  if (!latest) return null;
  const [run] = latest.ran;
  const where = run && phrase` on ${named(run.hold.client)}. It began ${ago(fromMicros(run.hold.granted_at_us))}`;
  return h(
    'p',
    { class: 'job' },
    phrase`The job for ${named(latest.key)}: ${result(run ?? { outcome: 'done' })}${where}.`,
  );
}

export function runSection(name, job) {
  const keys = keysOf(job);
  if (!keys.length) return null;
  const columns = [
    column('Key'),
    column('Result'),
    column('Where'),
    column('Began'),
    column('Took', { class: 'wide' }),
  ];
  return section(
    'Runs',
    table('runs', columns, keys.flatMap((key) => rowsOf(name, key))),
    keys.some(({ ran }) => ran.length > RUNS_MAX) && note(`Each key has only its last ${RUNS_MAX} runs here.`),
  );
}

function rowsOf(name, { key, ran, skipped }) {
  const rows = ran.slice(0, RUNS_MAX).map((run) => runCells(name, run));
  if (!rows.length) {
    rows.push([h('td', result({ outcome: 'done' })), wideCell('The cluster doesn’t know when and where.')]);
  }
  if (skipped.length) {
    const clients = skipped.slice(0, RUNS_MAX).map((run, i) => [i > 0 && ', ', named(run.hold.client)]);
    const more = skipped.length > RUNS_MAX && ` and ${number(skipped.length - RUNS_MAX)} more`;
    rows.push([h('td', result({ outcome: 'skipped' })), wideCell(clients, more)]);
  }
  const heading = h('th', { scope: 'row', rowspan: rows.length }, named(key));
  return rows.map((cells, i) => h('tr', i === 0 && heading, cells));
}

const wideCell = (...text) => [h('td', { colspan: 2, class: 'skipped' }, text), h('td', { class: 'wide' })];

function runCells(name, run) {
  const from = fromMicros(run.hold.granted_at_us);
  const to = fromMicros(run.hold.ended_at_us) || now();
  const link = h('a', { href: lockAddress(name, { from: from - AROUND_MS, to: to + AROUND_MS }) }, moment(from));
  return [
    h('td', result(run)),
    h('td', named(run.hold.client)),
    h('td', link, h('small', `for ${duration(to - from)}`)),
    h('td', { class: 'wide' }, duration(to - from)),
  ];
}
