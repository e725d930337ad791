package palisade;

/** A point in time on two clocks, because the monotonic clock can stop while the machine is suspended. */
record Moment(long steadyMillis, long wallMillis) {
    static Moment now() {
        return new Moment(System.nanoTime() / 1_000_000, System.currentTimeMillis());
    }

    /** Returns the larger result of both clocks. So a wrong wall clock can only end a lease too early. */
    long millisUntil(Moment later) {
        return Math.max(later.steadyMillis - steadyMillis, later.wallMillis - wallMillis);
    }

    /** Returns the time since this moment on the monotonic clock. Use it for timeouts, but never for leases. */
    long ageMillis() {
        return now().steadyMillis - steadyMillis;
    }
}
