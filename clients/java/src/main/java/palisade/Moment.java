package palisade;

/**
 * A point in time on two clocks. The steady (monotonic) clock can stop while the machine is suspended, and the wall clock can
 * be set back, so neither is enough to measure a lease.
 */
record Moment(long steadyMillis, long wallMillis) {
    static Moment now() {
        return new Moment(System.nanoTime() / 1_000_000, System.currentTimeMillis());
    }

    /** Returns the elapsed time on the clock that has advanced more. So a wrong wall clock can only end a lease too early. */
    long millisUntil(Moment later) {
        return Math.max(later.steadyMillis - steadyMillis, later.wallMillis - wallMillis);
    }

    /** Returns the time since this moment on the monotonic clock. Use it for timeouts, but never for leases. */
    long ageMillis() {
        return now().steadyMillis - steadyMillis;
    }
}
