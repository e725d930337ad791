// @ts-check
// Finds out on another connection whether a newer holder has ended a session.

import { waitUntil } from "../calls.js";
import { steadyNow } from "../clock.js";
import { LockLost } from "../errors.js";

/** @import { Link } from "./drivers.d.ts" */
/** @import { Holder } from "./holder.js" */

/** How long a statement whose session has ended waits for the answer. */
const INQUIRY_MS = 5_000;

/** @param {Link} link @param {Holder[]} holders */
export async function findLoss(link, holders) {
  /** @type {unknown} */
  let loss;
  await waitUntil(steadyNow() + INQUIRY_MS, checkElsewhere(link, holders).catch((failure) => (loss = failure)));
  return loss instanceof LockLost ? loss : undefined;
}

/** @param {Link} link @param {Holder[]} holders */
async function checkElsewhere(link, holders) {
  const other = await link.borrowAnother();
  try {
    for (const holder of holders) await holder.present(other.beginAndShare, { writes: true });
  } finally {
    await other.send("ROLLBACK").then(() => other.release(), other.release);
  }
}
