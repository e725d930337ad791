// Turns what the API knows about one lock into *spans*: holds, waits, lock-delays and writes, each with the times
// `from` and `to` in milliseconds. The timeline and the table of events show them. Start reading at spansOf().
//
// Holds come from the history and the current state, which all nodes share. Events only add details, such as waits
// without a grant, because a node forgets its events much sooner.

import { fromMicros } from './api.js';
import { LOSSES } from './format.js';
import { acquisitionOf } from './locks.js';

/**
 * The clocks of the processes that report writes may differ by this much. So after a normal handover, the writes of the
 * old and the new holder can seem to overlap.
 */
const CLOCK_TOLERANCE_MS = 5000;
/** If the last message of a holder is this close to its grant, it was the acquire request itself. */
const SAME_MOMENT_MS = 50;

/** Returns the holders of a lock, each with its slot. */
export const holdersOf = (lock) =>
  lock.slots.flatMap(({ slot, held }) => (held?.holders ?? []).map((holder) => ({ ...holder, slot })));

/**
 * Returns all spans of a lock. The first argument has the responses of the API: `reports` lists rejected writes, and
 * `writes` accepted ones. `events` are those of a watch, each with the `index` and the time `at` of its log entry.
 * The result has these lists:
 *   holds      ordered by their grants
 *   waits      waits that ended without a grant, or haven't ended yet
 *   delays     lock-delays
 *   accepted   the writes of one holder that one resource accepted
 *   late       the writes of one stale holder at one resource, which were rejected (`isRejected`) or accepted
 * It also has the `gap` of the history (see gapOf). `incidents` has the lost holds in the gap, with their next holders.
 */
export function spansOf({ lock, history, gap, incidents, reports, writes }, events, now) {
  const queued = new Map(
    events.filter(({ kind }) => kind === 'queued').map((event) => [acquisitionOf(event), event.at]),
  );
  // The lock is loaded before its history, so a hold that ended in between is in both. The history's version wins.
  const all = [...forgottenHolds(incidents), ...holdersOf(lock), ...history];
  const byKey = new Map(all.map((hold) => [`${acquisitionOf(hold)}:${hold.slot}`, hold]));
  const holds = [...byKey.values()].map((hold) => holdSpan(hold, queued, now));
  const nextTokens = new Map(incidents.map(({ lost, next }) => [lost.id, next?.token]));
  for (const hold of holds.filter((each) => each.end_index < gap.index)) {
    Object.assign(hold, { isInGap: true, nextToken: nextTokens.get(hold.id) });
  }
  holds.sort((a, b) => a.grant_index - b.grant_index);
  const accepted = acceptedSpans(writes);
  const rejected = reports.rejections
    .filter(({ stale }) => stale.lock === lock.name)
    .map((row) => ({ ...writeSpan(row.resource, row.stale, row), isRejected: true, newer: row.stale.lowest_accepted }));
  const late = [...rejected, ...takeLateWrites(accepted, holds.filter((hold) => hold.isLost))].map((write) => ({
    ...write,
    hold: writerOf(write, holds),
  }));
  return {
    gap,
    holds,
    waits: waitSpans(lock, events, queued, now),
    delays: delaySpans(lock, holds, events, now),
    accepted: accepted.filter((write) => write.from <= write.to),
    late: late.sort((a, b) => a.from - b.from),
  };
}

/**
 * Returns up to which log `index`, and `to` which time, the cluster may have forgotten holds of a lock. Both are 0 if it
 * has forgotten none. The argument is a page of the lock's history.
 */
export const gapOf = ({ lost_known_after, others_known_after, known_after_us = 0 }) => ({
  index: Math.max(lost_known_after, others_known_after),
  to: fromMicros(known_after_us),
});

/** An incident keeps who got the lock next and when, even if the rest of that hold is forgotten. */
const forgottenHolds = (incidents) =>
  incidents.filter(({ next }) => next).map(({ lost, next }) => ({
    ...next,
    slot: lost.slot,
    ended: 'forgotten',
    ended_at_us: next.granted_at_us,
  }));

/** Returns the span of a hold. If it expired, `silentSince` is when the cluster last heard from its holder. */
function holdSpan(hold, queued, now) {
  const from = fromMicros(hold.granted_at_us);
  const to = Math.max(from, hold.ended ? fromMicros(hold.ended_at_us) : now);
  // The time of the last keepalive is 0 if an earlier leader received it. The holder was silent for at least its TTL.
  let silentSince = hold.ended === 'expired' ? fromMicros(hold.last_heard_at_us) || to - hold.ttl_ms : null;
  if (Math.abs(silentSince - from) < SAME_MOMENT_MS) silentSince = from;
  const queuedAt = fromMicros(hold.queued_at_us) || queued.get(acquisitionOf(hold));
  return { ...hold, from, to, queuedAt, silentSince, isLost: hold.ended in LOSSES };
}

function waitSpans(lock, events, queued, now) {
  const ended = events.filter(({ kind }) => kind === 'wait_ended');
  const spans = [
    ...lock.queue.map((waiter) => ({ ...waiter, from: fromMicros(waiter.enqueued_at_us), to: now })),
    ...ended.map((event) => ({ ...event, from: queued.get(acquisitionOf(event)) ?? event.at, to: event.at })),
  ];
  return [...new Map(spans.map((wait) => [acquisitionOf(wait), wait])).values()];
}

/** Returns the next holder of the same slot. In a gap, the next hold that is left can be a much later one. */
export function successorOf(hold, holds) {
  const isNext = (token) => (hold.isInGap ? token === hold.nextToken : token > hold.token);
  return holds.find(({ slot, token }) => slot === hold.slot && isNext(token));
}

/**
 * Returns the lock-delays. It estimates them from the ended holds, and corrects that with the events and the current
 * state. A lock-delay is identified by its slot and the index of the log entry that began it.
 */
function delaySpans(lock, holds, events, now) {
  const delays = new Map();
  function begin(slot, index, from, plannedMs) {
    const next = holds.find((hold) => hold.slot === slot && hold.grant_index >= index);
    delays.set(`${slot}:${index}`, { slot, index, from, to: Math.min(from + plannedMs, next?.from ?? now) });
  }
  const update = (slot, index, fields) => Object.assign(delays.get(`${slot}:${index}`) ?? {}, fields);
  // The lock-delay of a shared hold starts only when the last holder has left, which the history doesn't say.
  for (const hold of holds) {
    if (hold.lock_delay_ms && hold.mode !== 'shared') begin(hold.slot, hold.end_index, hold.to, hold.lock_delay_ms);
  }
  for (const event of events) {
    if (event.kind === 'delay_started') begin(event.slot, event.index, event.at, event.delay_ms);
    if (event.kind === 'delay_ended') update(event.slot, event.begin_index, { to: event.at });
  }
  for (const { slot, lock_delay } of lock.slots) update(slot, lock_delay?.begin_index, { to: now, isActive: true });
  return [...delays.values()];
}

function writeSpan(resource, writer, { first_at_us, last_at_us }) {
  return { ...writer, resource, from: fromMicros(first_at_us), to: fromMicros(last_at_us) };
}

export const acceptedSpans = ({ writes }) => writes.map((row) => writeSpan(row.resource, row.accepted, row.accepted));

/**
 * Returns the late writes that a resource accepted: writes with an old token after the first write of a newer holder.
 * It also changes their spans in `accepted`, so that these no longer include the late part.
 */
export function takeLateWrites(accepted, lostHolds) {
  return accepted.flatMap((write) => {
    // Allow for clock differences only if the holder didn't lose its lock. After a loss, any overlap is suspicious.
    const tolerance = lostHolds.some(({ token }) => token === write.token) ? 0 : CLOCK_TOLERANCE_MS;
    const isSameTarget = (other) => other.resource === write.resource && other.slot === write.slot;
    const overtaking = accepted.filter((other) => other.token > write.token && other.from + tolerance < write.to);
    const [newer] = overtaking.filter(isSameTarget).sort((a, b) => a.from - b.from);
    if (!newer) return [];
    // A report has only the times of the first and the last write, so only the last one is known to be late.
    const late = { ...write, from: write.to, isRejected: false, newer: newer.token };
    // Shrink the accepted span to its first write. If that was late too, `to` is before `from`, and spansOf() drops it.
    Object.assign(write, { to: Math.min(write.from, newer.from), count: null });
    return [late];
  });
}

/**
 * Returns the ended hold that sent a late write. Shared holders have the same token, so their session or client name
 * must match too.
 */
function writerOf(write, holds) {
  const isWriter = (hold) => (write.session ? hold.session === write.session : hold.client === write.client);
  const candidates = holds.filter((hold) => hold.ended && hold.token === write.token && hold.slot === write.slot);
  return candidates.find((hold) => hold.mode !== 'shared' || isWriter(hold));
}

/** Keeps the spans that touch a range of time, and the holds whose late writes do. */
export function clip({ gap, holds, waits, delays, accepted, late }, { from, to }) {
  const isInside = (span) => span.to >= from && (span.queuedAt ?? span.from) <= to;
  const writers = new Set(late.filter(isInside).map((write) => write.hold));
  return {
    from,
    to,
    gap: gap.to > from ? { from, to: Math.min(gap.to, to) } : null,
    holds: holds.filter((hold) => isInside(hold) || writers.has(hold)),
    waits: waits.filter(isInside),
    delays: delays.filter(isInside),
    accepted: accepted.filter(isInside),
    late: late.filter(isInside),
  };
}
