// Explains one incident in numbered steps. The timeline shows the same numbers where the steps happened.

import { h, named, phrase } from './dom.js';
import { duration, LOSSES, moment, plural } from './format.js';
import { noLateWrite } from './page-incidents.js';
import { successorOf } from './story.js';

/**
 * Returns the incident of the hold with this ID, or else the latest one in `shown`, or null. Its details come from the
 * `whole` story, so that zooming doesn't change them.
 */
export function findIncident(whole, shown, id) {
  const writers = new Set(shown.late.map((write) => write.hold));
  const candidates = shown.holds.filter((hold) => (hold.isLost && hold.to <= shown.to) || writers.has(hold));
  const hold = candidates.find((candidate) => candidate.id === id) ?? candidates.sort((a, b) => b.to - a.to)[0];
  if (!hold) return null;
  const late = whole.late.filter((write) => write.hold === hold);
  const next = successorOf(hold, whole.holds);
  return {
    hold,
    next,
    nextWrite: next && whole.accepted.find(({ token, slot }) => token === next.token && slot === next.slot),
    delay: whole.delays.find(({ slot, index }) => slot === hold.slot && index === hold.end_index),
    // If one resource accepted a late write, the rejections of others must not hide it.
    write: late.find(({ isRejected }) => !isRejected) ?? late[0],
  };
}

/** Returns the steps. Each has a `title`, a `text`, a `tone`, and its place: the time `at` in the row of a `hold`. */
export function stepsOf({ hold, next, nextWrite, delay, write }, short) {
  const steps = [
    {
      hold,
      at: hold.from,
      title: 'Lock granted',
      text: phrase`${named(hold.client)} got the lock with token ${short(hold.token)}. Each new holder gets a higher
        token, and sends it with its writes.`,
    },
    hold.silentSince && {
      hold,
      at: Math.max(hold.from, hold.silentSince),
      tone: 'warn',
      title: 'Holder went silent',
      text: phrase`The cluster heard nothing from it after
        ${hold.silentSince === hold.from ? 'the grant' : moment(hold.silentSince)}.
        ${write ? 'It was frozen or cut off.' : 'It had crashed, or was frozen or cut off.'}`,
    },
    endStep(hold, delay),
    next && {
      hold: next,
      at: next.from,
      title: 'New holder',
      text: phrase`${named(next.client)} got the lock with the higher token ${short(next.token)}.
        ${nextWrite && phrase`${named(nextWrite.resource)} accepted what it wrote.`}
        ${next.ended && !next.isLost && 'This holder then released the lock.'}`,
    },
    write && writeStep(write, short),
  ];
  return steps.filter(Boolean).sort((a, b) => a.at - b.at);
}

function endStep(hold, delay) {
  const place = { hold, at: hold.to };
  if (!hold.isLost) {
    return { ...place, title: 'Lock released', text: 'It released the lock before its work had ended.' };
  }
  const reason = hold.silentSince
    ? `After ${silence(hold)}, its lease expired and the cluster took the lock away.`
    : `It lost the lock because ${LOSSES[hold.ended]}.`;
  const pause = delay?.isActive
    ? ' The lock-delay now gives it time to stop.'
    : delay && ` A lock-delay of ${duration(delay.to - delay.from)} gave it time to stop.`;
  return { ...place, tone: 'warn', title: 'Lock lost', text: [reason, pause] };
}

function writeStep({ hold, from, resource, count, token, isRejected }, short) {
  const outcome = isRejected
    ? `rejected ${count === 1 ? 'the write, so it' : `${plural(count, 'write')}, so they`} did no harm.`
    : 'accepted this after a write of a newer holder, according to the reported times. Check your data.';
  return {
    hold,
    at: from,
    tone: 'bad',
    title: isRejected ? 'Late write rejected' : 'Late write accepted',
    text: phrase`${named(hold.client)} ${hold.silentSince ? 'came back and' : 'still'} wrote with its old token
      ${short(token)}. ${named(resource)} ${outcome}`,
  };
}

/** Says the outcome in two sentences. */
export function incidentSummary({ hold, write }, { reports, writes }) {
  const summary = (...rest) => h('p', { class: 'story' }, 'At ', moment(hold.to), ', ', named(hold.client), rest);
  const end = `${hold.isLost ? 'lost' : 'released'} the lock${hold.silentSince ? ` after ${silence(hold)}` : ''}`;
  if (!write) return summary(` ${end}. `, noLateWrite(hold.to, reports, writes));
  const outcome = write.isRejected
    ? h('b', phrase`${named(write.resource)} rejected ${plural(write.count, 'late write')}, which did no harm.`)
    : h('strong', phrase`${named(write.resource)} accepted a late write, which may have damaged data.`);
  return summary(` ${end}, but wrote again. `, outcome);
}

const silence = ({ last_heard_at_us, silentSince, to }) =>
  `${last_heard_at_us ? '' : 'at least '}${duration(to - silentSince)} of silence`;

export function stepList(steps) {
  const item = ({ tone, title, text }) => h('li', { class: tone }, h('b', title), ' ', h('p', text));
  return h('ol', { class: 'steps', 'aria-label': 'Steps of the incident' }, steps.map(item));
}
