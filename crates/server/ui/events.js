// Lists the events of a lock as a table. It has the same content as the timeline, but it shows complete tokens and
// works with screen readers. The rows come from spans (story.js): holds, waits, lock-delays and writes.

import { column, h, lockAddress, named, note, phrase, table } from './dom.js';
import { duration, LOSSES, moment, plural, ZONE } from './format.js';
import { isCutShort } from './runs.js';

const ROWS_MAX = 100;
/** The link of an event shows this much time before and after it. */
const AROUND_MS = 15_000;

/** The end reasons of waits. Each text continues "X stopped waiting: …". */
const WAIT_ENDS = {
  ...LOSSES,
  timed_out: 'its request timed out',
  deadlocked: 'it was part of a deadlock',
  refused: 'the cluster rejected its request',
};

/** The texts of events that don't begin or end a span. */
const OTHER_EVENTS = {
  broken: ({ by }) => phrase`${named(by)} broke the lock`,
  capacity_set: ({ capacity }) => `An admin set the capacity to ${capacity}`,
  floor_confirmed: ({ by }) => phrase`${named(by)} confirmed that it rejects the old fencing token`,
};

function releaseText({ from, to, run }) {
  if (run?.outcome === 'skipped') return phrase`skipped the job for ${named(run.key)}, which was ${run.detail ? named(run.detail) : 'already done'}`;
  const done = isCutShort(run) ? 'was cut short' : 'was done';
  const job = run && phrase`; the job for ${named(run.key)} ${run.outcome === 'done' ? done : 'failed'}`;
  return [`released the lock after ${duration(to - from)}`, job];
}

/**
 * Yields the rows. The rows of one log entry have the same time, so a sort by time can't order them. That is why this
 * function yields causes before their effects, for example a release before the next grant.
 * `accepted` has the writes that resources accepted. `late` has the writes of stale holders, rejected or not.
 */
function* rowsOf({ gap, holds, waits, delays, accepted, late }, events) {
  // `text` is a function, so that only the visible rows create elements.
  const row = (at, subject, text, tone) => ({ at, token: subject.token, tone, text });
  const byClient = (at, subject, text, tone) => row(at, subject, () => [named(subject.client), ' ', text], tone);
  if (gap) yield row(gap.to, gap, () => 'Gap: before this time, the cluster may have forgotten holds', 'warn');
  for (const event of events) {
    if (event.kind in OTHER_EVENTS) yield row(event.at, event, () => OTHER_EVENTS[event.kind](event));
  }
  for (const wait of waits) {
    if (wait.from < wait.to) yield byClient(wait.from, wait, 'started waiting');
    if (wait.ended) yield byClient(wait.to, wait, `stopped waiting: ${WAIT_ENDS[wait.ended] ?? 'it gave up'}`);
  }
  for (const hold of holds) {
    if (hold.queuedAt) yield byClient(hold.queuedAt, { client: hold.client }, 'started waiting');
    if (hold.isLost) yield byClient(hold.to, hold, `lost the lock: ${LOSSES[hold.ended]}`, 'warn');
    else if (hold.ended && hold.ended !== 'forgotten') yield byClient(hold.to, hold, releaseText(hold));
  }
  for (const delay of delays) {
    yield row(delay.from, delay, () => 'The lock-delay began');
    if (!delay.isActive) {
      yield row(delay.to, delay, () => `The lock-delay ended after ${duration(delay.to - delay.from)}`);
    }
  }
  for (const hold of holds) {
    yield byClient(hold.from, hold, hold.slot ? `acquired slot ${hold.slot}` : 'acquired the lock');
    if (hold.last_heard_at_us) yield byClient(hold.silentSince, hold, 'was last heard from');
  }
  const byResource = (at, write, text, tone) =>
    row(at, write, () => phrase`${named(write.resource)} ${text} from ${named((write.hold ?? write).client)}`, tone);
  for (const write of accepted) {
    yield byResource(write.from, write, `accepted ${write.count ? plural(write.count, 'write') : 'writes'}`);
  }
  for (const write of late) {
    const text = write.isRejected ? `rejected ${plural(write.count, 'late write')}` : 'accepted a late write';
    yield byResource(write.from, write, text, 'bad');
  }
}

/** Returns the table, the latest event first. `shown` has the spans and the time range of the timeline. */
export function eventTable(name, shown, events) {
  const rows = [...rowsOf(shown, events)].filter(({ at }) => at >= shown.from && at <= shown.to);
  if (!rows.length) return note('The cluster has no recorded events in this time range.');
  rows.sort((a, b) => a.at - b.at).reverse();
  const onclick = () => scrollTo(0, 0);
  const line = ({ at, token, tone, text }) =>
    h(
      'tr',
      h('td', h('a', { href: lockAddress(name, { from: at - AROUND_MS, to: at + AROUND_MS }), onclick }, moment(at))),
      h('td', { class: tone }, text()),
      h('td', { class: 'wide mono' }, token || ''),
    );
  const columns = [column(`Time (${ZONE})`), column('What happened'), column('Fencing token', { class: 'wide' })];
  return [
    table('events', columns, rows.slice(0, ROWS_MAX).map(line)),
    rows.length > ROWS_MAX && note(`These are the latest ${ROWS_MAX} events. Zoom in to see earlier ones.`),
  ];
}
