// Maps time to pixels for the timeline.
//
// A lease takes seconds, a late write can follow within milliseconds, and then nothing may happen for hours. A linear
// scale would hide what matters. So this one shortens long periods without events, and widens the steps of an incident.
//
// The scale cuts the time range into *pieces*, one between each two events. A piece's width is proportional to its
// `weight`, which starts as its duration in milliseconds and is then lowered or raised.

import { clock, day, exactClock } from './format.js';

/** A period without events is shortened if it is longer than this, and much longer than most others. */
const QUIET_MIN_MS = 30_000;
/** The distance between two labels of the axis is at least about this many pixels. */
const TICK_DISTANCE = 96;
const DAY_MS = 86_400_000;
const TICK_STEPS_MS = [1, 5, 20, 100, 500].concat(
  [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 1800, 3600, 7200, 21_600].map((seconds) => seconds * 1000),
);

const total = (pieces) => pieces.reduce((sum, piece) => sum + piece.weight, 0);
export const clamp = (value, low, high) => Math.min(high, Math.max(low, value));

/**
 * Returns a scale from the times `from` and `to` to the pixels `left` and `right`. `times` are the moments of all
 * events. `emphasized` lists time spans as `{ from, to, share }`. Each gets at least about that share (0 to 1) of the
 * width. The scale's `x` maps a time to a pixel, and `timeAt` maps it back.
 */
export function timeScale({ from, to, left, right }, times, emphasized) {
  const bounds = [...new Set([from, to, ...times.filter((time) => time > from && time < to)])].sort((a, b) => a - b);
  const pieces = bounds.slice(1).map((end, i) => ({ from: bounds[i], to: end, weight: end - bounds[i] }));
  shortenQuietPieces(pieces);
  const isStretched = stretch(pieces, emphasized);
  const pixelsPerMs = (right - left) / total(pieces);
  pieces.forEach((piece, i) => {
    piece.left = pieces[i - 1]?.right ?? left;
    piece.right = piece.left + piece.weight * pixelsPerMs;
  });
  const mapping = (start, end, newStart, newEnd) => (value) => {
    const piece = pieces.find((candidate) => value <= candidate[end]) ?? pieces.at(-1);
    const fraction = clamp((value - piece[start]) / (piece[end] - piece[start]), 0, 1);
    return piece[newStart] + fraction * (piece[newEnd] - piece[newStart]);
  };
  const [x, timeAt] = [mapping('from', 'to', 'left', 'right'), mapping('left', 'right', 'from', 'to')];
  return { x, timeAt, pieces, pixelsPerMs, isStretched };
}

/** Marks long pieces as `isQuiet`, and cuts each to a fifth of the weight of all normal pieces, but at least 1 s. */
function shortenQuietPieces(pieces) {
  const median = pieces.map((piece) => piece.weight).sort((a, b) => a - b)[(pieces.length - 1) >> 1];
  for (const piece of pieces) piece.isQuiet = piece.weight > Math.max(QUIET_MIN_MS, 12 * median);
  const weight = Math.max(1000, total(pieces.filter((piece) => !piece.isQuiet)) / 5);
  for (const piece of pieces) {
    piece.isQuiet &&= weight < piece.weight;
    if (piece.isQuiet) piece.weight = weight;
  }
}

/** Widens the pieces of spans that are too narrow, and returns whether there were any. */
function stretch(pieces, spans) {
  let isStretched = false;
  // Widening one span narrows all others, so repeat until the shares have roughly settled.
  for (let round = 0; round < 10; round += 1) {
    for (const { from, to, share } of spans) {
      const inside = pieces.filter((piece) => piece.from >= from && piece.to <= to);
      const factor = (share * total(pieces)) / total(inside);
      // A small gain isn't worth the loss of a linear scale.
      if (!inside.length || factor <= (isStretched ? 1 : 1.3)) continue;
      for (const piece of inside) piece.weight *= factor;
      isStretched = true;
    }
  }
  return isStretched;
}

/**
 * Returns the labels of the axis. A linear scale gets round times. On a distorted scale, these would mislead. So it
 * gets labels at `moments` (the steps of an incident), and at other events where there is much room.
 */
export function ticks({ x, pieces, pixelsPerMs, isStretched }, moments) {
  const isLinear = !isStretched && !pieces.some((piece) => piece.isQuiet);
  const [from, to] = [pieces[0].from, pieces.at(-1).to];
  const needed = TICK_DISTANCE / pixelsPerMs;
  const step = TICK_STEPS_MS.find((size) => size >= needed) ?? Math.ceil(needed / DAY_MS) * DAY_MS;
  const times = isLinear ? [] : [...moments, ...pieces.map((piece) => piece.from)];
  for (let time = Math.ceil(from / step) * step; isLinear && time <= to; time += step) times.push(time);
  let format = isStretched || step < 1000 ? exactClock : clock;
  if (to - from > DAY_MS) format = (time) => `${day(time)}, ${clock(time).slice(0, 5)}`;
  const labels = [];
  for (const time of times) {
    const position = x(time);
    const distance = isLinear || moments.includes(time) ? TICK_DISTANCE - 1 : 2 * TICK_DISTANCE;
    if (labels.some((label) => Math.abs(label.x - position) < distance)) continue;
    if (labels.every((label) => label.text !== format(time))) labels.push({ x: position, text: format(time) });
  }
  return labels;
}
