// Shows the runs of a job that must succeed once for each key (docs/use/cron.md). The program has the same rules in
// `display/runs.rs`.

import { fromMicros, get, now } from './api.js';
import { column, h, lockAddress, named, note, phrase, section, table } from './dom.js';
import { age, ago, duration, moment, number, plural } from './format.js';

const RUNS_LOADED = 1000;
const KEYS_MAX = 32;
/** The limit for the runs of one key, and for the names of the clients that skipped it. */
const RUNS_MAX = 5;
const GAPS_MAX = 3;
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
  // An overtaken invocation has a detail. It gets its own row, because no run may have its key.
  const wasDone = (run) => run.outcome === 'skipped' && !run.detail;
  const ran = runsOf(job).filter((run) => !wasDone(run));
  const skipped = runsOf(job).filter(wasDone);
  const keys = new Set([...ran.map((run) => run.key), ...(job?.done_keys.toReversed() ?? [])]);
  return [...keys].slice(0, KEYS_MAX).map((key) => ({
    key,
    ran: ran.filter((run) => run.key === key),
    skipped: skipped.filter((run) => run.key === key),
  }));
}

/** A run that was cut short has recorded its key, but is no success. */
export const isCutShort = (run) => run?.outcome === 'done' && run.detail === 'unfinished processes were stopped';

export const isSuccess = (run) => run.outcome === 'done' && !isCutShort(run);

export const runningFor = (run) => age(fromMicros(run.hold.granted_at_us));

export const scheduleText = ({ expression, zone }) => [h('code', named(expression)), ' ', named(zone)];

/** Returns when the next run is due, such as "in 3 h" or "12 min ago". */
export function due(schedule) {
  const at = fromMicros(schedule.due_at_us);
  const text = at > now() ? `in ${duration(Math.ceil((at - now()) / 1000) * 1000)}` : `${duration(now() - at)} ago`;
  return h('span', { title: new Date(at).toString() }, text);
}

/** Returns a mark for each of the last runs, the oldest first. */
export function recentResults({ successes = [] }) {
  const label = `${successes.filter(Boolean).length} of the last ${plural(successes.length, 'run')} succeeded`;
  const mark = (isDone) => h('span', { class: isDone ? 'done' : 'bad' }, isDone ? '✓' : '✗');
  return successes.length > 0 && h('span', { class: 'recent', role: 'img', 'aria-label': label }, successes.map(mark));
}

/** Returns the words after a job's name in the headline of its page. */
export function jobHeadline({ late, running, last_run: last }) {
  if (late) return { verb: 'is', object: 'late' };
  if (running) return { verb: 'is', object: 'running' };
  if (!last) return { verb: 'has', object: 'no known run' };
  if (isCutShort(last)) return { verb: 'was', object: 'cut short' };
  return { verb: 'has', object: isSuccess(last) ? 'succeeded' : 'failed' };
}

function gapSentence(gap) {
  const [first, resumed] = [gap.first_at_us, gap.resumed_at_us].map((at) => moment(fromMicros(at)));
  return phrase`It skipped the scheduled times from ${first}, and resumed with ${resumed}. `;
}

/** Returns a paragraph about the next run and the skipped starts, or null. */
export function scheduleSummary({ schedule, late, running, skipped }) {
  const cause = running ? 'It can’t start until the current run ends.' : 'It hasn’t started, so check the job’s scheduler.';
  const next = () => (late ? phrase`A run was due ${due(schedule)}. ${cause}` : phrase`The next run is due ${due(schedule)}.`);
  const sentences = [
    schedule && phrase`${next()} The schedule is ${scheduleText(schedule)}. `,
    schedule?.missed_at_us > 0 && phrase`It missed an earlier run at ${moment(fromMicros(schedule.missed_at_us))}. `,
    ...(schedule?.skipped_times ?? []).slice(-GAPS_MAX).map(gapSentence),
    skipped > 0 && `${plural(skipped, 'invocation was', 'invocations were')} skipped since the last run.`,
  ];
  return sentences.some(Boolean) ? h('p', { class: 'schedule' }, sentences) : null;
}

export function result(run) {
  const { tone, text } = OUTCOMES[isCutShort(run) ? 'cut' : run.outcome];
  return h('span', { class: tone }, text, run.detail && phrase` (${named(run.detail)})`);
}

/** Returns a paragraph about the latest key, or null. */
export function jobSummary(job) {
  // The list of runs may have only skipped starts left.
  const known = job?.job?.running ?? job?.job?.last_run;
  const [latest] = known ? [{ key: known.key, ran: [known] }] : keysOf(job);
  if (!latest) return null;
  const [run] = latest.ran;
  const where = run && phrase` on ${named(run.hold.client)}. It started ${ago(fromMicros(run.hold.granted_at_us))}`;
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
    column('Machine'),
    column('Started'),
    column('Duration', { class: 'wide' }),
  ];
  return section(
    'Runs',
    table('runs', columns, keys.flatMap((key) => rowsOf(name, key))),
    keys.some(({ ran }) => ran.length > RUNS_MAX) && note(`Showing only the last ${RUNS_MAX} runs for each key.`),
  );
}

function rowsOf(name, { key, ran, skipped }) {
  const rows = ran.slice(0, RUNS_MAX).map((run) => runCells(name, run));
  if (!rows.length) {
    rows.push([h('td', result({ outcome: 'done' })), wideCell('The cluster has no record of when or where it ran.')]);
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
