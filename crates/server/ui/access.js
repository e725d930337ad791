// Asks for an access token, and explains why a request was refused.

import { h, lead, named, note, phrase } from './dom.js';

/** Finds the access token in pasted text, which can also be a whole context. */
export const findAccessToken = (text) => text.match(/pal1\.[!#-~]+/)?.[0];

/** Shows the form. `signIn` gets the access token, or undefined if the text has none. */
export function signInForm(refusal, signIn) {
  function onsubmit({ target: form }) {
    const token = findAccessToken(form.querySelector('input').value);
    form.reset();
    signIn(token);
  }
  return h(
    'form',
    { class: 'sign-in', 'data-key': 'sign-in', onsubmit },
    h('h1', 'Sign in'),
    lead(phrase`Paste an access token. ${h('code', 'palisade context token')} prints yours.`),
    h('label', { for: 'access-token' }, 'Access token'),
    // The field has no name, so a browser could never submit it as part of an address.
    h('input', { id: 'access-token', type: 'password', autocomplete: 'off', required: true }),
    h('p', { class: 'bad', role: 'alert' }, refusal),
    h('button', { class: 'primary' }, 'Sign in'),
    note('The access token stays in this tab, and is sent only to this node.'),
  );
}

/** Explains that a principal sees no locks. An empty list would look as if there were none. */
export const noRightToObserve = ({ principal }) =>
  note(
    phrase`${named(principal)} may not observe any lock. An admin can allow it: `,
    h('code', `palisade access allow ${principal} 'observe *'`),
  );

/** Says that lists are incomplete, unless the principal may observe all locks. */
export const partialView = ({ principal, rights }) =>
  !rights.some((right) => ['admin', 'observe *', 'acquire *'].includes(right)) &&
  h('p', { class: 'footnote' }, phrase`You see only the locks that ${named(principal)} may observe.`);

/** Stands in for data that hasn't arrived. */
export function pending({ problem }) {
  if (!problem) return note('Loading…');
  if (problem.title === 'NO_QUORUM') return note('This is unknown while the cluster has no quorum.');
  const outcome = problem.status === 403 ? 'No permission' : 'Could not load this';
  return note(`${outcome}: ${problem.message}`);
}
