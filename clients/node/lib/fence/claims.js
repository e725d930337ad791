// @ts-check
// Claims on another connection of the pool, for a hold whose own connection is in a transaction.

import { performance } from "node:perf_hooks";
import { waitUntil } from "../calls.js";

/** @import { Link } from "./drivers.d.ts" */

/** All connections of the pool may wait for this claim, so the wait for a free one is short. */
const BORROW_MS = 1_000;

/** Does nothing if the pool has no connection for it. @param {import("./holder.js").Holder} holder @param {Link} link */
export async function claimElsewhere(holder, link) {
  const other = link.isOnlyConnection ? undefined : await borrowSoon(link);
  if (!other) return;
  try {
    await holder.claimOnce(() => holder.present(other.claim, { writes: false }));
  } catch (error) {
    await other.send("ROLLBACK").then(() => other.release(), other.release);
    throw error;
  }
  other.release();
}

/** @param {Link} link @returns {Promise<Link | undefined>} */
async function borrowSoon(link) {
  let other;
  const borrowing = link.borrowAnother().catch(() => undefined);
  await waitUntil(performance.now() + BORROW_MS, borrowing.then((result) => (other = result)));
  if (!other) borrowing.then((late) => late?.release());
  return other;
}
