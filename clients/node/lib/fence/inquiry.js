// @ts-check
// Finds out on another connection whether a newer holder has ended a session.

import { waitUntil } from "../calls.js";
import { steadyNow } from "../clock.js";
import { LockLost } from "../errors.js";
import { stillCounts } from "./binding.js";

/** @import { Link } from "./drivers.d.ts" */
/** @import { Holder } from "./holder.js" */

/** How long a statement whose session has ended waits for the answer. */
const INQUIRY_MS = 5_000;

/** @param {Link} link @param {import("./binding.js").Holds} holds */
export async function findLoss(link, holds) {
  const holders = holds.filter(stillCounts).map(({ holder }) => holder);
  /** @type {unknown} */
  let loss;
  await waitUntil(steadyNow() + INQUIRY_MS, checkElsewhere(link, holders).catch((failure) => (loss = failure)));
  return loss instanceof LockLost ? loss : undefined;
}

/** @param {Link} link @param {Holder[]} holders */
async function checkElsewhere(link, holders) {
  const other = await link.borrowAnother();
  try {
    for (const holder of holders) {
      // A hold that hasn't claimed fails with another error, which must not hide the loss of the next one.
      await holder.present(other.beginAndShare, { writes: false }).catch((error) => {
        if (error instanceof LockLost) throw error;
      });
      if (holder !== holders.at(-1)) await other.send("ROLLBACK");
    }
  } finally {
    await other.send("ROLLBACK").then(() => other.release(), other.release);
  }
}
