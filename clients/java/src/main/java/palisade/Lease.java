package palisade;

/**
 * The local lease: the time for which this client may rely on its lock. It counts from when the request was sent, because the
 * response may have been delayed.
 *
 * @param safeMillis the time from {@code sent} until the lease ends
 * @param renewMillis the time from {@code sent} until the next renewal is due
 */
record Lease(Moment sent, long safeMillis, long renewMillis) {
    long remainingMillis(Moment now) {
        return Math.max(0, safeMillis - sent.millisUntil(now));
    }

    long millisUntilRenewal(Moment now) {
        // A renewal is normally due after a third of the TTL. But a session's first lease lasts at most a minute, so with a
        // long TTL it would end before then. So a renewal is due after half of the lease at the latest.
        return Math.min(renewMillis, safeMillis / 2) - sent.millisUntil(now);
    }

    /** Returns the lease that ends later. */
    Lease extend(Lease other, Moment now) {
        return other.remainingMillis(now) >= remainingMillis(now) ? other : this;
    }
}
