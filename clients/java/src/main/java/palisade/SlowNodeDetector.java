package palisade;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.concurrent.CountDownLatch;

/** Moves a client whose checks are slow to a faster node. docs/internals/checks.md explains the rules, which all clients share. */
final class SlowNodeDetector {
    /** Any principal may make this call. It takes the same path through the leader as a check, and lists nothing. */
    static final String OPERATION = "list_principals";
    private static final Request PROBE = Request.of(OPERATION, "{\"after\":\"~\"}", 0, Request.Kind.IMMEDIATE);
    private static final int PROBES = 3;
    private static final long PROBES_MILLIS = 3_000;
    /** A request is slow if its caller gave up and it took the first time, or if it took the second. */
    private static final long ABANDONED_MILLIS = 10;
    private static final long SLOW_MILLIS = 100;
    /** After a comparison, only requests whose callers gave up count as slow for this long. */
    private static final long QUIET_MILLIS = 60_000;
    /** The nodes are compared once requests have been slow for this long, without {@code FAST_REQUESTS} in a row. */
    private static final long PATIENCE_MILLIS = 1_000;
    private static final int FAST_REQUESTS = 20;
    /** How often a comparison checks whether the client has closed. */
    private static final long TICK_MILLIS = 50;

    private final Nodes nodes;
    /** Null while requests are fast. */
    private Moment slowSince;
    /** Null before the first comparison. */
    private Moment compared;
    private int fastRequests;
    private volatile boolean isComparing;

    SlowNodeDetector(Nodes nodes) {
        this.nodes = nodes;
    }

    /** Takes the response time of a request, and whether its oldest caller gave up. */
    synchronized void record(long tookMillis, boolean isAbandoned) {
        if (isComparing) {
            return;
        }
        boolean isSlow = isAbandoned && tookMillis >= ABANDONED_MILLIS
                || tookMillis >= SLOW_MILLIS && (compared == null || compared.ageMillis() >= QUIET_MILLIS);
        fastRequests = isSlow ? 0 : Math.min(fastRequests + 1, FAST_REQUESTS);
        if (fastRequests == FAST_REQUESTS) {
            slowSince = null;
        } else if (isSlow && slowSince == null) {
            slowSince = Moment.now();
        } else if (isSlow && slowSince.ageMillis() >= PATIENCE_MILLIS) {
            leave(isAbandoned);
        }
    }

    private void leave(boolean isAbandoned) {
        slowSince = null;
        compared = Moment.now();
        Endpoint current = nodes.members.inOrder().get(0);
        var probes = new ArrayList<>(List.of(new Probe(current)));
        nodes.members.reachable().stream().filter(other -> !other.equals(current)).map(Probe::new).forEach(probes::add);
        if (probes.size() > 1) {
            isComparing = true;
            nodes.threads.execute(() -> compare(probes));
        } else if (isAbandoned) {
            nodes.avoid(current, PROBE);
        }
    }

    /** Moves the client if another node is clearly faster than that of the first probe. */
    private void compare(List<Probe> probes) {
        try {
            runAll(probes);
            Probe best = Collections.min(probes, Comparator.comparingDouble(probe -> probe.millis));
            if (best.millis * 1.25 + 5 < probes.get(0).millis) {
                nodes.members.settleAt(best.endpoint);
            }
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
        } finally {
            probes.forEach(Probe::cancel);
            isComparing = false;
        }
    }

    private void runAll(List<Probe> probes) throws InterruptedException {
        Moment started = Moment.now();
        var done = new CountDownLatch(probes.size());
        probes.forEach(probe -> nodes.threads.execute(() -> probe.run(done)));
        boolean isDone = false;
        while (!isDone && !nodes.isClosed && started.ageMillis() < PROBES_MILLIS) {
            isDone = done.await(TICK_MILLIS, MILLISECONDS);
        }
    }

    /** Measures the response time of one node. */
    private final class Probe {
        final Endpoint endpoint;
        /** The shortest of several times, because the first may include a handshake. */
        volatile double millis = Double.POSITIVE_INFINITY;
        private final List<Attempt> attempts = new ArrayList<>();

        Probe(Endpoint endpoint) {
            this.endpoint = endpoint;
            for (int count = 0; count < PROBES; count++) {
                attempts.add(new Attempt(nodes, endpoint, PROBE));
            }
        }

        void run(CountDownLatch done) {
            for (Attempt attempt : attempts) {
                Moment began = Moment.now();
                if (!attempt.succeeds()) {
                    break;
                }
                millis = Math.min(millis, began.ageMillis());
            }
            done.countDown();
        }

        void cancel() {
            attempts.forEach(Attempt::cancel);
        }
    }
}
