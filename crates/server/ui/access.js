// Asks for an access token, and explains why a request was refused.

import { h, lead, named, note, phrase } from './dom.js';

/** Finds the access token in pasted text, which can also be a whole context file. Returns undefined if it has none. */
export const findAccessToken = (text) => text.match(/pal1\.[!#-~]+/)?.[0];

/**
 * Returns the sign-in form with an error `message`. `signIn` gets the access token, or undefined if the text has none.
 */
export function signInForm(message, signIn) {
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
    // The field has no name, so a browser can never put the access token into a URL by submitting the form.
    h('input', { id: 'access-token', type: 'password', autocomplete: 'off', required: true }),
    h('p', { class: 'bad', role: 'alert' }, message),
    h('button', { class: 'primary' }, 'Sign in'),
    note('The access token stays in this tab and is sent only to this node.'),
  );
}

/** Explains that a principal sees no locks. An empty list would look as if there were none. */
export const noRightToObserve = ({ principal }) =>
  note(
    phrase`${named(principal)} doesn’t have permission to observe any locks. An admin can grant it: `,
    h('code', `palisade access allow ${principal} 'observe *'`),
  );

/** Says that lists are incomplete, unless the principal may observe all locks. */
export const partialView = ({ principal, rights }) =>
  !rights.some((right) => ['admin', 'observe *', 'acquire *'].includes(right)) &&
  h('p', { class: 'footnote' }, phrase`You see only the locks that ${named(principal)} may observe.`);

/** Returns a placeholder for data that hasn't arrived: "Loading…", or the reason why loading has failed. */
export function pending({ problem }) {
  if (!problem) return note('Loading…');
  if (problem.title === 'NO_QUORUM') return note('This information is unavailable while the cluster has no quorum.');
  const outcome = problem.status === 403 ? 'Permission denied' : 'Could not load this';
  return note(`${outcome}: ${problem.message}`);
}
