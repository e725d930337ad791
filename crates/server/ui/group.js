// Loads a group of shards (docs/use/shards.md) from its two locks and their history. The program has the same rules in
// `commands/group/mod.rs`.

import { fromMicros, get, now } from './api.js';
import { LOSSES, plural } from './format.js';
import { gapOf, holdersOf } from './story.js';

/** The capacity of the lock GROUP/members. It tells a group from other locks with such a name. */
const MEMBERS_MAX = 1000;
const NAME_BYTES_MAX = 512;
const HOLDS_MAX = 5000;
/** Work is failing if a shard came back this often to members that had released it. A handover has a new owner. */
const RETRIES_MIN = 2;
const FAILURES_WITHIN_MS = 600_000;
const RECOVERED_AFTER_MS = 60_000;

/** Returns the name of the group that may use this lock, or undefined. */
export const groupOf = (lock) => lock.match(/^(.+)\/(shards|members)$/s)?.[1];

export const isUnused = ({ slots, waiting }) => !waiting && slots.every((slot) => !slot.held && !slot.lock_delay);

/** Returns whether a group has this name. It asks for the rights first, because a refused read can raise an alert. */
export async function isGroup(name, signal) {
  if (!name || new TextEncoder().encode(`${name}/members`).length > NAME_BYTES_MAX) return false;
  const mayObserve = async (lock) => (await get('me', { lock }, signal)).may.includes('observe');
  const read = async (lock) => (await mayObserve(lock)) && (await get('get_lock', { lock }, signal)).lock;
  const seats = await read(`${name}/members`);
  if (!seats) return false;
  if (seats.capacity === MEMBERS_MAX) return mayObserve(`${name}/shards`);
  return Boolean(isUnused(seats) && seats.previous && (await read(`${name}/shards`)).previous);
}

/** Returns the group. `earlier` is the last result, whose ended holds aren't loaded again. */
export async function loadGroup(name, earlier, signal) {
  const read = async (part) => (await get('get_lock', { lock: `${name}/${part}` }, signal)).lock;
  // The locks are read before the history. Otherwise a hold that ends between the calls would be in neither.
  const [seats, lock] = await Promise.all([read('members'), read('shards')]);
  const past = await loadHistory(lock.name, earlier, signal);
  const count = countOf(seats, lock, past.history);
  const shards = Array.from({ length: count }, (_, slot) => ({ slot, holds: [] }));
  const byToken = new Map([...holdersOf(lock), ...past.history].map((hold) => [`${hold.slot}:${hold.token}`, hold]));
  for (const hold of [...byToken.values()].sort((a, b) => a.token - b.token)) {
    shards[hold.slot]?.holds.push(spanOf(hold));
  }
  for (const { slot, held, lock_delay } of lock.slots) {
    Object.assign(shards[slot] ?? {}, { owner: held?.holders[0], delay: lock_delay });
  }
  const hasMembers = seats.slots.some((seat) => seat.held);
  for (const shard of shards) shard.isFailing = hasMembers && isFailing(shard.holds);
  return { ...past, shards, members: membersOf(seats, lock) };
}

/**
 * Returns the latest ended holds, the latest first. `hasOlder` is true if some are left out, and `gap` says
 * up to where the cluster may have forgotten some.
 */
async function loadHistory(lock, earlier, signal) {
  const known = earlier?.history ?? [];
  const history = [];
  let gap = null;
  while (history.length < HOLDS_MAX) {
    const limit = known.length && !history.length ? 20 : 1000;
    const page = await get('get_history', { lock, limit, before: history.at(-1)?.id ?? 0 }, signal);
    history.push(...page.holds);
    gap = gapOf(page);
    if (!page.more) return { history, gap, hasOlder: false };
    if (history.at(-1).id <= known[0]?.id) {
      const all = [...history, ...known.filter((hold) => hold.id < history.at(-1).id)];
      return { history: all.slice(0, HOLDS_MAX), gap, hasOlder: earlier.hasOlder || all.length > HOLDS_MAX };
    }
  }
  return { history, gap, hasOlder: true };
}

/** A lock forgets its capacity while all slots are free. Each member has the count as metadata. */
function countOf(seats, lock, history) {
  if (!isUnused(lock)) return lock.capacity;
  const [oldest] = holdersOf(seats).sort((a, b) => a.token - b.token);
  if (/^\d{1,5}$/.test(oldest?.metadata)) return Number(oldest.metadata);
  return Math.max(0, ...history.map((hold) => hold.slot + 1));
}

function spanOf(hold) {
  const to = hold.ended ? fromMicros(hold.ended_at_us) : Infinity;
  return { ...hold, from: fromMicros(hold.granted_at_us), to, isLost: hold.ended in LOSSES };
}

/** Returns whether the work of a shard keeps ending. The cluster doesn't learn why a member releases a shard. */
function isFailing(holds) {
  const recent = holds.filter((hold) => hold.to > now() - FAILURES_WITHIN_MS);
  const sessions = new Set(recent.map((hold) => hold.session));
  const last = holds.at(-1);
  return recent.length >= sessions.size + RETRIES_MIN && !(!last.ended && last.from <= now() - RECOVERED_AFTER_MS);
}

/** Returns the members, the oldest first. One that `isLeaving` has given up its seat, but still has shards. */
function membersOf(seats, lock) {
  const members = new Map(holdersOf(seats).map((seat) => [seat.session, { ...seat, slots: [] }]));
  for (const owner of holdersOf(lock)) {
    if (!members.has(owner.session)) members.set(owner.session, { ...owner, slots: [], isLeaving: true });
    members.get(owner.session).slots.push(owner.slot);
  }
  return [...members.values()].sort((a, b) => a.session - b.session);
}

/** Returns a text such as "0–2, 7" for sorted numbers. It has at most `max` ranges. */
export function ranges(slots, max = 8) {
  const runs = [];
  for (const slot of slots) {
    if (runs.at(-1)?.last === slot - 1) runs.at(-1).last = slot;
    else runs.push({ first: slot, last: slot });
  }
  const texts = runs.slice(0, max).map(({ first, last }) => (first === last ? first : `${first}–${last}`));
  return [...texts, ...(runs.length > max ? ['…'] : [])].join(', ');
}

export const shardList = (slots) =>
  slots.length === 1 ? `shard ${slots[0]}` : `${plural(slots.length, 'shard')} (${ranges(slots)})`;
