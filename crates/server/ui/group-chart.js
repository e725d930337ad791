// Draws the owners of shards over time: one row for each shard, colored by owner. In a large group, shards with the
// same owners can share a row.

import { column, h, named, table } from './dom.js';
import { clock, day, duration, LOSSES, number, plural } from './format.js';
import { shown } from './names.js';
import { ranges } from './group.js';

/** The number of colors in timeline.css. With more owners, they repeat, and the names tell the owners apart. */
const COLORS = 8;
const LETTER_PIXELS = 8;
/** The width of the two columns with text (pages.css). A narrow screen has only the first one. */
const textPixels = () => (innerWidth > 780 ? 130 + 190 : 92);

/** Returns a function from the name of a client to its CSS class. A client keeps its color while the page is open. */
export function palette() {
  const colors = new Map();
  return (client) => {
    if (!colors.has(client)) colors.set(client, colors.size % COLORS);
    return `owner-${colors.get(client)}`;
  };
}

export const hasProblem = (shard) => !shard.owner || shard.isFailing;

const visibleHolds = ({ holds }, { from, to }) => holds.filter((hold) => hold.to >= from && hold.from <= to);

/** Returns lists of the shards that had the same owners in this time. Those with a problem come first. */
export function withSameOwners(shards, range) {
  const rows = new Map();
  for (const shard of shards) {
    const owners = visibleHolds(shard, range).map((hold) => `${hold.session} ${hold.ended}`);
    const key = [shard.owner?.session, shard.isFailing, ...new Set(owners)].join();
    if (!rows.has(key)) rows.set(key, []);
    rows.get(key).push(shard);
  }
  return [...rows.values()].sort(([a], [b]) => hasProblem(b) - hasProblem(a));
}

/** Returns the chart. Each of the `rows` is a list of shards, and `linkOf` returns the URL for one. */
export function chart(rows, { range, width, colorOf, linkOf }) {
  const pixels = Math.max(1, width - textPixels());
  const x = (at) => (100 * (Math.min(Math.max(at, range.from), range.to) - range.from)) / (range.to - range.from);
  const row = (shards) =>
    h(
      'tr',
      { 'data-key': `${shards[0].slot}`, class: hasProblem(shards[0]) && 'problem' },
      h('th', { scope: 'row' }, h('a', { href: linkOf(shards) }, label(shards))),
      h('td', bars(shards[0], { range, x, pixels, colorOf })),
      h('td', { class: 'wide' }, state(shards[0])),
    );
  const columns = [column('Shard'), column(axis(range)), column('Now', { class: 'wide' })];
  return [table('shards', columns, rows.map(row)), legend(rows, range, colorOf)];
}

/** Also names the owners, because a short bar has no room for its name. */
function legend(rows, range, colorOf) {
  const clients = new Set(rows.flatMap(([shard]) => visibleHolds(shard, range).map((hold) => hold.client)));
  return h(
    'ul',
    { class: 'legend key' },
    clients.size <= COLORS && [...clients].sort().map((client) => h('li', { class: colorOf(client) }, named(client))),
    h('li', { class: 'unowned' }, 'No owner'),
    h('li', { class: 'lost' }, 'Shard lost'),
  );
}

function label(shards) {
  if (shards.length === 1) return String(shards[0].slot);
  return [plural(shards.length, 'shard'), h('small', ranges(shards.map((shard) => shard.slot), 2))];
}

function state({ owner, delay, isFailing }) {
  if (isFailing) return 'Work keeps stopping';
  if (owner) return named(owner.client);
  return delay ? 'No owner: lock-delay' : 'No owner';
}

function axis({ from, to }) {
  const format = to - from > 86_400_000 ? (at) => `${day(at)}, ${clock(at).slice(0, 5)}` : clock;
  const tick = (share) => h('span', { class: share % 1 > 0 && 'wide' }, format(from + (to - from) * share));
  return h('div', { class: 'axis' }, [0, 0.25, 0.5, 0.75, 1].map(tick));
}

function bars(shard, { range, x, pixels, colorOf }) {
  const holds = visibleHolds(shard, range);
  const box = (from, to) => ({
    x: `${x(from)}%`,
    width: `${Math.max(x(to) - x(from), 100 / pixels)}%`,
    height: '100%',
  });
  // Work that fails every second has more holds than the row has pixels.
  const pixelOf = (hold) => Math.floor((x(hold.to) * pixels) / 200);
  const drawn = holds.filter((hold, i) =>
    hold.isLost || !holds[i - 1] || pixelOf(hold) > pixelOf(holds[i - 1]) || !hold.ended
  );
  function bar(hold) {
    const letters = Math.floor((((x(hold.to) - x(hold.from)) * pixels) / 100 - 8) / LETTER_PIXELS);
    return h(
      'svg:svg',
      { ...box(hold.from, hold.to), class: colorOf(hold.client) },
      h('svg:title', describe(hold)),
      h('svg:rect', { width: '100%', height: '100%' }),
      h('svg:text', { x: 5, y: '50%' }, fitted(shown(hold.client), letters)),
      hold.isLost && hold.to <= range.to && h('svg:line', { class: 'lost', x1: '100%', x2: '100%', y2: '100%' }),
    );
  }
  const summary = `${number(holds.length)} holds. ${holds.length ? `Latest: ${describe(holds.at(-1))}` : ''}`;
  return h(
    'svg:svg',
    { role: 'img', 'aria-label': summary },
    h('svg:rect', { class: 'unowned', ...box(range.knownFrom, range.to) }),
    drawn.map(bar),
  );
}

/** Cuts the middle out of a name that is too long. Names of members often differ only at their end. */
function fitted(name, max) {
  const letters = [...name];
  if (letters.length <= max) return name;
  if (max < 5) return '';
  const end = Math.ceil((max - 1) / 2);
  return `${letters.slice(0, max - 1 - end).join('')}…${letters.slice(-end).join('')}`;
}

function describe({ client, from, to, ended, isLost }) {
  const start = `${shown(client) || 'an unnamed client'} from ${clock(from)}`;
  if (!ended) return `${start} until now`;
  return `${start} for ${duration(to - from)}, until ${isLost ? LOSSES[ended] : 'it released the shard'}`;
}
