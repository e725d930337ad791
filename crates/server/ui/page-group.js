// Shows a group of shards: its problems, the owner of each shard over time, its members and its incidents.

import { pending } from './access.js';
import { askToEndSession } from './actions.js';
import { fromMicros, get, now, poll } from './api.js';
import { address, column, h, lead, lockAddress, named, note, section, table } from './dom.js';
import { duration, moment, number, plural } from './format.js';
import { chart, palette, withSameOwners } from './group-chart.js';
import { loadGroup, ranges, shardList } from './group.js';
import { shown } from './names.js';
import { incidentItems, loadIncidents } from './page-incidents.js';

const LOAD_EVERY_MS = 2000;
/** A larger group starts with one row for all shards that had the same owners, and has pages with this many shards. */
const ROWS_MAX = 100;
const SHARED_ROWS_MAX = 40;
const MEMBERS_MAX = 100;
const INCIDENTS_MAX = 10;
const DEFAULT_MINUTES = 60;
const PERIODS = { 5: '5 minutes', 60: '1 hour', 1440: '24 hours', 10080: '7 days' };

export const title = (query) => shown(query.get('name') ?? 'Group');

export function open(page) {
  const name = page.query.get('name') ?? '';
  if (page.memory.group?.name !== name) page.memory.group = { name, colorOf: palette() };
  const state = page.memory.group;
  poll(page, state, LOAD_EVERY_MS, async () => {
    const lock = `${name}/shards`;
    const [group, incidents, { may }] = await Promise.all([
      loadGroup(name, state.data, page.signal),
      loadIncidents({ prefix: lock, hours: Infinity, limit: INCIDENTS_MAX }, page.signal),
      get('me', { lock }, page.signal),
    ]);
    return { ...group, incidents, may };
  });
  return { state, view: ({ width }) => view(state, Object.fromEntries(page.query), width) };
}

function view(state, query, width) {
  const { name, data, colorOf, problem } = state;
  if (!data || problem?.status === 403) return [h('h1', named(name || 'Group')), pending(state)];
  if (!data.shards.length) return [h('h1', named(name || 'Group')), lead('No group with this name was found.')];
  // The members get their colors first, so that these differ even if there were many earlier owners.
  const members = memberTable(data, colorOf);
  const { harmful, others } = incidentItems(data.incidents, moment);
  const incidents = [...harmful, ...others].slice(0, INCIDENTS_MAX);
  return [
    header(name, data),
    owners(state, query, width),
    section('Members', members),
    section(
      'Incidents',
      incidents.length ? h('ul', { class: 'attention' }, incidents) : note('No member lost a shard.'),
    ),
  ];
}

function header(name, { shards, members }) {
  const slotsWhere = (test) => shards.filter(test).map((shard) => shard.slot);
  const unowned = slotsWhere((shard) => !shard.owner).length;
  const remaining = Math.max(0, ...shards.map((shard) => shard.delay?.remaining_ms ?? 0));
  const free = members.length ? 'No member is requesting more shards.' : 'Start a member.';
  const problems = [
    [
      'No owner',
      slotsWhere((shard) => shard.delay),
      `The last owner may still write, so lock-delay applies${remaining ? ` for about ${duration(remaining)}` : ''}.`,
    ],
    ['No owner', slotsWhere((shard) => !shard.owner && !shard.delay && !shard.isFailing), free],
    ['Failing', slotsWhere((shard) => shard.isFailing), 'The work keeps stopping. Check the recent owners’ logs.'],
  ].filter(([, slots]) => slots.length);
  const item = ([kind, slots, advice]) => h('li', h('strong', `${kind}: ${shardList(slots)}.`), ` ${advice}`);
  const counted = (list, noun) => h('b', plural(list.length, noun).replace(' ', '\u00a0'));
  const size = [' has ', counted(shards, 'shard'), ' and ', counted(members, 'member')];
  return h(
    'header',
    h('h1', { class: 'answer' }, h('b', named(name)), size),
    lead(unowned ? `${number(shards.length - unowned)} of the shards have an owner.` : 'Every shard has an owner.'),
    problems.length > 0 && h('ul', { class: 'problems' }, problems.map(item)),
  );
}

/** Returns the time to show. Before `knownFrom`, the group didn't exist, or some of its holds are missing. */
function rangeOf({ shards, history, gap, hasOlder }, query) {
  const firstGrant = shards.reduce((first, { holds }) => Math.min(first, holds[0]?.from ?? first), now());
  const knownFrom = Math.max(gap.to, hasOlder ? fromMicros(history.at(-1).ended_at_us) : firstGrant);
  const from = Number(query.from);
  const to = Math.min(Number(query.to), now());
  if (from > 0 && from < to) return { from, to, knownFrom };
  const minutes = Object.hasOwn(PERIODS, query.minutes) ? query.minutes : DEFAULT_MINUTES;
  return { from: Math.min(now() - 1000, Math.max(knownFrom, now() - minutes * 60_000)), to: now(), knownFrom };
}

function owners({ name, data, colorOf }, query, width) {
  const range = rangeOf(data, query);
  const link = (fields) => address('group', { ...query, ...fields });
  const choice = (text, fields, isCurrent) => h('a', { href: link(fields), 'aria-current': isCurrent && 'true' }, text);
  const period = ([minutes, text]) =>
    choice(text, { minutes, from: null, to: null }, !query.from && minutes === (query.minutes ?? `${DEFAULT_MINUTES}`));
  const isLarge = data.shards.length > ROWS_MAX;
  const page = isLarge ? Math.max(0, Math.floor(Number(query.page)) || 0) : 1;
  const rows = page
    ? data.shards.slice((page - 1) * ROWS_MAX, page * ROWS_MAX).map((shard) => [shard])
    : withSameOwners(data.shards, range);
  const linkOf = ([{ slot }, ...others]) =>
    others.length ? link({ page: 1 + Math.floor(slot / ROWS_MAX) }) : lockAddress(`${name}/shards`, { ...range, slot });
  const listed = page ? rows : rows.slice(0, SHARED_ROWS_MAX);
  return h(
    'section',
    h(
      'div',
      { class: 'head' },
      h('h2', 'Owners'),
      h('nav', { class: 'choices', 'aria-label': 'Time range' }, Object.entries(PERIODS).map(period)),
    ),
    isLarge && pages(data.shards.length, page, choice),
    chart(listed, { range, width, colorOf, linkOf }),
    listed.length < rows.length && note(`${plural(rows.length - listed.length, 'row is', 'rows are')} omitted.`),
    data.hasOlder && range.from <= range.knownFrom &&
      note('The shards changed owners often, so earlier holds are omitted.'),
    range.from <= data.gap.to &&
    note('The cluster may have forgotten earlier owners, so an empty row is inconclusive.'),
  );
}

function pages(count, current, choice) {
  const page = (_, i) =>
    choice(`${i * ROWS_MAX}–${Math.min(count, (i + 1) * ROWS_MAX) - 1}`, { page: i + 1 }, current === i + 1);
  return h(
    'nav',
    { class: 'choices pages', 'aria-label': 'Shards shown' },
    choice('All, grouped by owner', { page: null }, !current),
    Array.from({ length: Math.ceil(count / ROWS_MAX) }, page),
  );
}

function memberTable({ members, may }, colorOf) {
  if (!members.length) return note('The group has no members.');
  const mayBreak = may.includes('break');
  const row = (member) =>
    h(
      'tr',
      { 'data-key': `${member.session}` },
      h('th', { scope: 'row' }, h('span', { class: `swatch ${colorOf(member.client)}` }), named(member.client)),
      h('td', number(member.slots.length), member.isLeaving && ', leaving', h('small', ranges(member.slots))),
      h('td', { class: 'wide' }, member.isLeaving ? '–' : moment(fromMicros(member.granted_at_us))),
      mayBreak && h('td', h('button', { onclick: () => askToEndSession(member) }, 'End session…')),
    );
  const columns = [
    column('Member'),
    column('Shards'),
    column('Joined', { class: 'wide' }),
    mayBreak && column('Actions', { class: 'actions' }),
  ];
  return [
    table('members', columns, members.slice(0, MEMBERS_MAX).map(row)),
    members.length > MEMBERS_MAX && note(`Showing the oldest ${MEMBERS_MAX} of ${number(members.length)}.`),
  ];
}
