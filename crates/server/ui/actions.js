// Implements the two actions that change the cluster: breaking a lock and ending a session. Both ask for confirmation.

import { reportIfBug, post } from './api.js';
import { h, named, phrase } from './dom.js';

/**
 * Asks whether to break a lock. The request names the holder's token, so it can't take the lock from another holder
 * that got it while the dialog was open.
 */
export function askToBreak(lock, { client, slot, token, mode }) {
  const loses = mode === 'shared' ? 'All shared holders lose' : phrase`${named(client)} loses`;
  ask({
    question: phrase`Break ${named(lock)}?`,
    effect: phrase`${loses} the lock with fencing token ${token} but may keep working for a while, so nobody can
      acquire it until the holder’s TTL and lock-delay have passed.`,
    verb: 'Break the lock',
    send: () => post('break_lock', { lock, slot, token }),
  });
}

export function askToEndSession({ client, session }) {
  ask({
    question: phrase`End the session of ${named(client)}?`,
    effect: `Session ${session} loses all its locks, not only this one, and leaves all queues. The client may keep
      working for a while, so nobody can acquire these locks until its TTL and their lock-delays have passed.`,
    verb: 'End the session',
    send: () => post('end_session', { session }),
  });
}

function explain({ title, status, isFinal, message }) {
  // The cluster also returns these errors for a retry, if the first attempt has succeeded.
  if (title === 'NOT_HELD' || status === 410) return 'This hold has already ended.';
  return isFinal
    ? `The cluster rejected the request: ${message}`
    : `The outcome is unknown: ${message}. You can safely try again.`;
}

/** Opens a confirmation dialog. `verb` is the label of the button that calls `send`. */
function ask({ question, effect, verb, send }) {
  const failure = h('p', { class: 'bad', role: 'alert' });
  // Cancel comes first, so that it has the focus.
  const cancel = h('button', { onclick: () => dialog.close() }, 'Cancel');
  const dialog = h(
    'dialog',
    { 'aria-labelledby': 'question', 'aria-describedby': 'effect', onclose: () => dialog.remove() },
    h('h2', { id: 'question' }, question),
    h('p', { id: 'effect' }, effect),
    failure,
    h('div', { class: 'buttons' }, cancel, h('button', { class: 'danger', onclick: confirm }, verb)),
  );
  async function confirm({ target: button }) {
    button.disabled = true;
    failure.textContent = '';
    try {
      await send();
      dialog.close();
    } catch (error) {
      failure.textContent = explain(reportIfBug(error));
      button.disabled = false;
      cancel.focus();
    }
  }
  document.body.append(dialog);
  dialog.showModal();
}
