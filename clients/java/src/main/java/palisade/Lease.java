package palisade;

/** The local lease. It counts from when the request was sent, because the response can be delayed for any time. */
record Lease(Moment sent, long safeMillis, long renewMillis) {
    long remainingMillis(Moment now) {
        return Math.max(0, safeMillis - sent.millisUntil(now));
    }

    boolean hasEnded() {
        return remainingMillis(Moment.now()) == 0;
    }

    long millisUntilRenewal(Moment now) {
        // The first lease lasts at most a minute, which can be less than a third of the TTL.
        return Math.min(renewMillis, safeMillis / 2) - sent.millisUntil(now);
    }

    /** Returns the lease that ends later. */
    Lease extend(Lease other, Moment now) {
        return other.remainingMillis(now) >= remainingMillis(now) ? other : this;
    }
}
