// @ts-check
// Claims on another connection, for a hold whose own connection is in a transaction.

import { waitUntil } from "../calls.js";
import { steadyNow } from "../clock.js";

/** @import { Lender, Link } from "./drivers.d.ts" */
/** @import { Notes } from "./holder.js" */

/** All connections of a pool or a pooler may wait for this claim, so the wait for a free one is short. */
export const BORROW_MS = 1_000;
/** After a wait in vain, a pool or a pooler probably stays full for a while. Otherwise each holder would wait again. */
export const SHORT_BORROW_MS = 20;
export const FULL_MS = 10_000;

/** Until when each lender gets only the short wait. @type {WeakMap<Lender<unknown>, number>} */
const fullUntil = new WeakMap();

/**
 * These have had a block that used a second connection beside the transaction around it. A claim in that transaction would block it.
 * @type {WeakSet<Lender<unknown>>}
 */
export const needingSpares = new WeakSet();

/** Does nothing if there is no connection for it. @param {import("./holder.js").Holder} holder @param {Link} link */
export async function claimElsewhere(holder, link) {
  const { lender } = link;
  if (lender.hasOnlyOne) return;
  const seemsFull = steadyNow() < (fullUntil.get(lender) ?? 0);
  const isHurried = seemsFull && !needingSpares.has(lender) && await link.claimsWellInside(holder.notes);
  if (isHurried && lender.isFull()) return;
  const other = await borrowSoon(link, holder.notes, isHurried ? SHORT_BORROW_MS : BORROW_MS);
  if (!other) return;
  let hasCommitted = false;
  try {
    await holder.claimOnce(async () => {
      await holder.present(other.finishClaim, { writes: false });
      return hasCommitted = true;
    });
  } finally {
    if (hasCommitted) other.release();
    else await giveBack(other);
  }
}

/** @param {Link} link @param {Notes} notes @param {number} waitMs @returns {Promise<Link | undefined>} */
async function borrowSoon(link, notes, waitMs) {
  /** @type {{ other?: Link } | undefined} */
  let result;
  const borrowing = borrowForClaim(link, notes).catch(() => undefined);
  await waitUntil(steadyNow() + waitMs, borrowing.then((other) => (result = { other })));
  if (result) return result.other;
  if (waitMs === BORROW_MS) fullUntil.set(link.lender, steadyNow() + FULL_MS);
  borrowing.then((late) => late && giveBack(late));
}

/**
 * PgBouncer accepts a client although all its connections to the server are taken. Only a transaction gets one.
 * @param {Link} link @param {Notes} notes
 */
async function borrowForClaim(link, notes) {
  const other = await link.borrowAnother();
  try {
    if (await other.beginClaim(notes)) return other;
    other.release();
  } catch (error) {
    other.release(error);
    throw error;
  }
}

/** @param {Link} link */
function giveBack(link) {
  return link.send("ROLLBACK").then(() => link.release(), link.release);
}
