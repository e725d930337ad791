// Formats times, counts and tokens for people. All times and durations in the console are milliseconds.

import { now } from './api.js';
import { h } from './dom.js';

const UNITS = Object.entries({ d: 86_400, h: 3600, min: 60, s: 1 });

/** Formats a duration with at most two units: "4.2 s", "2 min 14 s". */
export function duration(ms) {
  if (ms < 1000) return `${Math.round(Math.max(0, ms))}\u00a0ms`;
  if (ms < 10_000) return `${Math.round(ms / 100) / 10}\u00a0s`;
  const seconds = Math.round(ms / 1000);
  const [[unit, size], [smallUnit, smallSize] = []] = UNITS.filter(([, length]) => seconds >= length);
  const rest = Math.floor((seconds % size) / smallSize);
  return `${Math.floor(seconds / size)}\u00a0${unit}${rest ? `\u00a0${rest}\u00a0${smallUnit}` : ''}`;
}

/** Formats the time since a moment. It has whole seconds, because it changes while you read it. */
export const age = (since) => duration(Math.max(1, Math.floor((now() - since) / 1000)) * 1000);

const formatter = (options) => new Intl.DateTimeFormat('en-US', { hourCycle: 'h23', ...options });
const CLOCK = { hour: '2-digit', minute: '2-digit', second: '2-digit' };

export const clock = formatter(CLOCK).format;
export const exactClock = formatter({ ...CLOCK, fractionalSecondDigits: 3 }).format;
export const day = formatter({ day: 'numeric', month: 'short' }).format;
export const ZONE = formatter({ timeZoneName: 'short' }).formatToParts().at(-1).value;

/** Shows a moment in local time, with the date unless it is today. The tooltip has the exact time in UTC. */
export function moment(at, text = day(at) === day(now()) ? clock(at) : `${day(at)}, ${clock(at)}`) {
  const exact = new Date(at).toISOString();
  return h('time', { datetime: exact, title: exact }, text);
}

export const ago = (at) => moment(at, `${age(at)} ago`);
export const number = new Intl.NumberFormat('en-US').format;
export const plural = (count, one, many = `${one}s`) => `${number(count)} ${count === 1 ? one : many}`;

/**
 * Returns a function that shortens these tokens, for example 1797491150100008 to …008. It drops only the leading digits
 * that all of them share, so they stay comparable.
 */
export function tokenShortener(tokens) {
  const [low, high] = [Math.min(...tokens), Math.max(...tokens)].map(String);
  let shared = 0;
  while (low.length === high.length && shared < low.length - 3 && low[shared] === high[shared]) shared += 1;
  // U+2060 prevents a line break after the dots.
  return (token) => (shared ? `…\u2060${String(token).slice(shared)}` : String(token));
}

/** The end reasons of holds that were lost. Each text continues "X lost the lock: …". */
export const LOSSES = {
  expired: 'its lease expired',
  overdue: 'it missed its own deadline',
  broken: 'an admin broke the lock',
  admin: 'an admin ended its session',
};
