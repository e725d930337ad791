// Explains one incident in numbered steps. The timeline shows the same numbers where the steps happened.
//
// An incident is an object with these spans (story.js). Only `hold` is always present.
//   hold        the hold that was lost, or whose holder wrote after its release
//   next        the next hold of the same slot
//   nextWrite   writes of the next holder that a resource accepted
//   delay       the lock-delay after `hold`
//   write       a late write of the old holder

import { h, named, phrase } from './dom.js';
import { duration, LOSSES, moment, plural } from './format.js';
import { noLateWriteText } from './page-incidents.js';
import { successorOf } from './story.js';

const RELEASED_END = 'This holder then released the lock.';
const FORGOTTEN_END = 'The cluster no longer has a record of how that hold ended.';

/**
 * Returns the incident of the hold with this ID, or else the latest one with an accepted late write, or else the latest
 * one, or null. It searches `shown`, the spans in the visible time range.
 * The details come from `allSpans`, so that zooming doesn't change them.
 */
export function findIncident(allSpans, shown, id) {
  const writers = new Set(shown.late.map((write) => write.hold));
  const candidates = shown.holds.filter((hold) => (hold.isLost && hold.to <= shown.to) || writers.has(hold));
  const harmful = new Set(shown.late.filter(({ isRejected }) => !isRejected).map((write) => write.hold));
  candidates.sort((a, b) => harmful.has(b) - harmful.has(a) || b.to - a.to);
  const hold = candidates.find((candidate) => candidate.id === id) ?? candidates[0];
  if (!hold) return null;
  const late = allSpans.late.filter((write) => write.hold === hold);
  const next = successorOf(hold, allSpans.holds);
  return {
    hold,
    next,
    nextWrite: next && allSpans.accepted.find(({ token, slot }) => token === next.token && slot === next.slot),
    delay: allSpans.delays.find(({ slot, index }) => slot === hold.slot && index === hold.end_index),
    // If one resource accepted a late write, the rejections of others must not hide it.
    write: late.find(({ isRejected }) => !isRejected) ?? late[0],
  };
}

/**
 * Returns the steps in order. Each has a `title`, a `text`, and maybe a `tone` (a CSS class). The timeline draws its
 * number at the time `at` in the row of its `hold`. `shorten` shortens a token.
 */
export function stepsOf({ hold, next, nextWrite, delay, write }, shorten) {
  const steps = [
    {
      hold,
      at: hold.from,
      title: 'Lock granted',
      text: phrase`${named(hold.client)} acquired the lock with fencing token ${shorten(hold.token)}. Each new holder
        gets a higher token and sends it with its writes.`,
    },
    hold.silentSince && {
      hold,
      at: Math.max(hold.from, hold.silentSince),
      tone: 'warn',
      title: 'Holder went silent',
      text: phrase`The cluster heard nothing from it after
        ${hold.silentSince === hold.from ? 'the grant' : moment(hold.silentSince)}.
        ${write ? 'It was' : 'It had crashed, or it was'} frozen or partitioned from the cluster.`,
    },
    endStep(hold, delay),
    next && {
      hold: next,
      at: next.from,
      title: 'New holder',
      text: phrase`${named(next.client)} acquired the lock with a higher token, ${shorten(next.token)}.
        ${nextWrite && phrase`${named(nextWrite.resource)} accepted its writes.`}
        ${next.ended && !next.isLost && (next.ended === 'forgotten' ? FORGOTTEN_END : RELEASED_END)}`,
    },
    write && writeStep(write, shorten),
  ];
  return steps.filter(Boolean).sort((a, b) => a.at - b.at);
}

function endStep(hold, delay) {
  const position = { hold, at: hold.to };
  if (!hold.isLost) {
    return { ...position, title: 'Lock released', text: 'It released the lock before its work had finished.' };
  }
  const reason = hold.silentSince
    ? `After ${silence(hold)}, its lease expired and the cluster revoked the lock.`
    : `It lost the lock because ${LOSSES[hold.ended]}.`;
  const delayText = delay?.isActive
    ? ' The lock-delay now gives it time to stop.'
    : delay && ` A lock-delay of ${duration(delay.to - delay.from)} gave it time to stop.`;
  return { ...position, tone: 'warn', title: 'Lock lost', text: [reason, delayText] };
}

function writeStep({ hold, from, resource, count, token, isRejected }, shorten) {
  const outcome = isRejected
    ? `rejected ${count === 1 ? 'the write, so it' : `${plural(count, 'write')}, so they`} did no harm.`
    : 'accepted it after a write from a newer holder, according to the reported times. Check your data.';
  return {
    hold,
    at: from,
    tone: 'bad',
    title: isRejected ? 'Late write rejected' : 'Late write accepted',
    text: phrase`${named(hold.client)} ${hold.silentSince ? 'came back and' : 'still'} wrote with its old token
      ${shorten(token)}. ${named(resource)} ${outcome}`,
  };
}

/** Returns a paragraph that says how the hold ended, and whether its holder wrote afterwards. */
export function incidentSummary({ hold, write }, { reports, writes }) {
  const summary = (...rest) => h('p', { class: 'story' }, 'At ', moment(hold.to), ', ', named(hold.client), rest);
  const end = `${hold.isLost ? 'lost' : 'released'} the lock${hold.silentSince ? ` after ${silence(hold)}` : ''}`;
  if (!write) return summary(` ${end}. `, noLateWriteText(hold.to, reports, writes));
  const outcome = write.isRejected
    ? h('b', phrase`${named(write.resource)} rejected ${plural(write.count, 'late write')}, which did no harm.`)
    : h('strong', phrase`${named(write.resource)} accepted a late write, which may have damaged data.`);
  return summary(` ${end}, but wrote again. `, outcome);
}

/** Without the time of the last keepalive, only the TTL is known, so the text then says "at least". */
const silence = ({ last_heard_at_us, silentSince, to }) =>
  `${last_heard_at_us ? '' : 'at least '}${duration(to - silentSince)} of silence`;

export function stepList(steps) {
  const item = ({ tone, title, text }) => h('li', { class: tone }, h('b', title), ' ', h('p', text));
  return h('ol', { class: 'steps', 'aria-label': 'Steps of the incident' }, steps.map(item));
}
