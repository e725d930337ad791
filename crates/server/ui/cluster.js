// Shows the state of the cluster: as a headline with the same words as `palisade status`, and in the logo.

import { h } from './dom.js';

/** `tone` is a CSS class. */
const STATES = {
  healthy: { tone: 'good', headline: 'Healthy' },
  degraded: { tone: 'warn', headline: 'Degraded' },
  no_quorum: { tone: 'bad', headline: 'No quorum' },
  starting: { tone: 'warn', headline: 'Starting' },
};

export const health = (status) => STATES[status.state];
export const isReachable = (node) => node.role !== 'unreachable';

/** Draws the logo, a palisade with one stake for each node. The stake of an unreachable node is only an outline. */
export function logo(status) {
  const roles = status?.nodes.length ? status.nodes.map((node) => node.role) : Array(3).fill('unknown');
  return h(
    'svg:svg',
    { class: 'stakes', viewBox: `0 0 ${roles.length * 10} 30`, 'aria-hidden': 'true' },
    roles.map((role, i) => h('svg:path', { class: role, d: `M${i * 10 + 1.5} 29V8l3.5 -6l3.5 6V29z` })),
  );
}
