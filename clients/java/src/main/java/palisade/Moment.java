package palisade;

import java.io.FileInputStream;
import java.io.IOException;
import java.math.BigDecimal;
import java.nio.charset.StandardCharsets;
import java.util.function.Supplier;

/**
 * A point in time on two clocks. The steady (monotonic) clock can stop while the machine is suspended. The overall clock
 * continues: it is the boot clock on Linux, and elsewhere the wall clock, which can be set back.
 */
record Moment(long steadyMillis, long overallMillis) {
    /** A larger difference between the progress of the wall clock and of the steady clock is a step or a suspension. */
    private static final long JUMP_MILLIS = 100;
    private static final int READINGS_MAX = 3;

    record Reading(long wallBefore, long boot, long wallAfter) {}

    /** The wall clock minus the steady clock, and the boot clock minus the wall clock, at the last such jump. */
    private record Offsets(long wallAhead, long bootAhead) {}

    private static volatile Offsets offsets = new Offsets(Long.MAX_VALUE / 2, 0);

    static Moment now() {
        // Reading the boot clock opens a file. Between two jumps, the wall clock keeps pace with it.
        long steady = System.nanoTime() / 1_000_000;
        long wall = System.currentTimeMillis();
        Offsets known = offsets;
        if (Math.abs(wall - steady - known.wallAhead) > JUMP_MILLIS) {
            known = new Offsets(wall - steady, measureBootAhead(known.bootAhead, Moment::readClocks));
            offsets = known;
        }
        return new Moment(steady, wall + known.bootAhead);
    }

    /** Returns {@code previous} if it can't. A jump then counts as a suspension, which is the safe side. */
    static long measureBootAhead(long previous, Supplier<Reading> clocks) {
        for (int tries = 0; tries < READINGS_MAX; tries++) {
            Reading reading = clocks.get();
            if (reading == null) {
                break;
            }
            // A pause between the readings would make the overall clock run ahead.
            if (Math.abs(reading.wallAfter() - reading.wallBefore()) <= JUMP_MILLIS) {
                return reading.boot() - reading.wallBefore();
            }
        }
        return previous;
    }

    /** Returns null if there is no boot clock. */
    private static Reading readClocks() {
        long wall = System.currentTimeMillis();
        // An interrupt would close a channel of java.nio, but not this stream.
        try (var uptime = new FileInputStream("/proc/uptime")) {
            double seconds = Double.parseDouble(new String(uptime.readAllBytes(), StandardCharsets.US_ASCII).split(" ")[0]);
            return new Reading(wall, (long) (seconds * 1_000), System.currentTimeMillis());
        } catch (IOException | NumberFormatException noBootClock) {
            return null;
        }
    }

    /** Returns the elapsed time on the clock that has advanced more. So a wrong wall clock can only end a lease too early. */
    long millisUntil(Moment later) {
        return Math.max(later.steadyMillis - steadyMillis, later.overallMillis - overallMillis);
    }

    /** Explains the time until the next check of a lease. Returns null if the JVM was running. */
    String describePause(Moment later, long ttlMillis) {
        long gap = millisUntil(later);
        if (gap < ttlMillis / 4) {
            return null;
        }
        String ttl = BigDecimal.valueOf(ttlMillis, 3).stripTrailingZeros().toPlainString();
        return later.steadyMillis - steadyMillis > gap / 2
                ? "this process was paused for about " + BigDecimal.valueOf(gap / 100, 1) + " s; the TTL is " + ttl + " s"
                : "the machine was suspended for about " + Math.round(gap / 1_000.0) + " s, or its clock was set ahead";
    }

    /** Returns the time since this moment on the monotonic clock. Use it for timeouts, but never for leases. */
    long ageMillis() {
        return System.nanoTime() / 1_000_000 - steadyMillis;
    }
}
