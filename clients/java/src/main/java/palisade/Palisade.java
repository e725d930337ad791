package palisade;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;
import java.util.stream.Stream;

/**
 * A client of a Palisade cluster. Create one for your program, and share it between threads.
 *
 * <pre>{@code
 * try (Palisade palisade = Palisade.connect();
 *      Lock lock = palisade.lock("orders/shard-7")) {
 *     save(report, lock.token());
 * }
 * }</pre>
 *
 * <p>Errors are unchecked {@link PalisadeException}s. Locks aren't reentrant: a thread that requests its own lock waits for itself,
 * and the client logs a warning.
 */
public final class Palisade implements AutoCloseable {
    /** Limits the calls of {@link #holder} and the unbatched checks that are under way, and with them the connections. */
    private static final int READS_MAX = 2;
    private static final Duration DEFAULT_TTL = Duration.ofSeconds(10);
    /** The timeout of calls that don't wait in a lock's queue. */
    static final long CALL_MILLIS_MAX = 10_000;
    /** How long closing the client, or shutting down the JVM, waits for canceled waiters to leave their queues. */
    static final long CLOSE_MILLIS_MAX = 5_000;
    /** Stands for a wait without a timeout. It is half of the maximum, so that adding to it can't overflow. */
    private static final long FOREVER_MILLIS = Long.MAX_VALUE / 2;

    private final List<String> endpoints;
    private final Nodes nodes;
    private final CheckQueue checks;
    private final Observers observers;
    private final long ttlMillis;
    private final String clientName;
    private final Semaphore reads = new Semaphore(READS_MAX, true);
    /**
     * The sessions that haven't finished. Adding an acquisition and setting {@code isClosed} both synchronize on this set, so a
     * closed client sends none. It also guards {@code latest}.
     */
    private final Set<Session> sessions = ConcurrentHashMap.newKeySet();
    private Session latest;
    private volatile boolean isClosed;

    private Palisade(Builder builder) {
        // A test must not reach the cluster that the application's settings name.
        String ofTest = System.getenv().getOrDefault("PALISADE_TEST_CLUSTER", "");
        boolean isTest = !ofTest.isEmpty();
        Context context = Context.find(isTest ? ofTest : builder.context, builder.endpoints, System.getenv());
        endpoints = isTest || builder.endpoints.isEmpty() ? context.endpoints() : builder.endpoints;
        nodes = new Nodes(context, endpoints);
        ttlMillis = builder.ttl.toMillis();
        checks = new CheckQueue(nodes, ttlMillis, () -> isClosed);
        observers = new Observers(nodes, ttlMillis);
        clientName = builder.clientName.isEmpty() ? findHostName() + ":" + ProcessHandle.current().pid() : builder.clientName;
    }

    /** Returns a client with the default settings, as {@code builder().connect()} does. */
    public static Palisade connect() {
        return builder().connect();
    }

    /** Returns a builder for a client with another context, TTL or name. */
    public static Builder builder() {
        return new Builder();
    }

    /** Waits for an exclusive lock, as {@link #lock(String, LockOptions)} does. */
    public Lock lock(String name) throws InterruptedException {
        return lock(name, LockOptions.defaults());
    }

    /**
     * Waits for a lock as long as it takes. Once the request is in the queue, it also waits through an outage of the cluster.
     *
     * @throws InterruptedException if the thread is interrupted; the request then leaves the queue
     * @throws PalisadeException if no node can be reached, or if the cluster refuses the request
     */
    public Lock lock(String name, LockOptions options) throws InterruptedException {
        JobLock.refuseOwn(endpoints, name);
        return Wait.forLock(name, FOREVER_MILLIS, options).run(this::send).orElseThrow();
    }

    /** Acquires an exclusive lock if it is free, as {@link #tryLock(String, Duration, LockOptions)} does with a timeout of zero. */
    public Optional<Lock> tryLock(String name) throws InterruptedException {
        return tryLock(name, Duration.ZERO);
    }

    /** Waits for an exclusive lock, as {@link #tryLock(String, Duration, LockOptions)} does. */
    public Optional<Lock> tryLock(String name, Duration timeout) throws InterruptedException {
        return tryLock(name, timeout, LockOptions.defaults());
    }

    /**
     * Waits for a lock, and returns nothing if it wasn't free in time. With a timeout of zero, it doesn't join the queue.
     *
     * <p>If no node responds at all, the call fails at most 2 s after the timeout. With a timeout of zero, it fails after 10 s.
     *
     * @throws InterruptedException if the thread is interrupted; the request then leaves the queue
     * @throws PalisadeException if no node can be reached, or if the cluster refuses the request
     */
    public Optional<Lock> tryLock(String name, Duration timeout, LockOptions options) throws InterruptedException {
        if (toMillis(timeout) > 0) {
            JobLock.refuseOwn(endpoints, name);
        }
        return Wait.forLock(name, toMillis(timeout), options).run(this::send);
    }

    /** Waits for several exclusive locks, as {@link #lockAll(Collection, LockOptions)} does. */
    public LockSet lockAll(Collection<String> names) throws InterruptedException {
        return lockAll(names, LockOptions.defaults());
    }

    /**
     * Waits for up to 64 different locks, as {@link #lock(String, LockOptions)} does for one. The request holds none of them until it
     * gets them all, so requests in opposite orders can't deadlock.
     *
     * @param options these apply to every lock, and can add {@link LockOptions#sharedLocks}; a capacity isn't allowed
     */
    public LockSet lockAll(Collection<String> names, LockOptions options) throws InterruptedException {
        return tryLockAll(names, Duration.ofMillis(FOREVER_MILLIS), options).orElseThrow();
    }

    /** Acquires several exclusive locks if all of them are free. */
    public Optional<LockSet> tryLockAll(Collection<String> names) throws InterruptedException {
        return tryLockAll(names, Duration.ZERO);
    }

    /** Waits for several exclusive locks, as {@link #tryLockAll(Collection, Duration, LockOptions)} does. */
    public Optional<LockSet> tryLockAll(Collection<String> names, Duration timeout) throws InterruptedException {
        return tryLockAll(names, timeout, LockOptions.defaults());
    }

    /** Works like {@link #lockAll(Collection, LockOptions)}, with the timeout of {@link #tryLock(String, Duration, LockOptions)}. */
    public Optional<LockSet> tryLockAll(Collection<String> names, Duration timeout, LockOptions options) throws InterruptedException {
        List<String> listed = Stream.concat(List.copyOf(names).stream(), options.sharedLocks.stream()).toList();
        if (toMillis(timeout) > 0) {
            listed.forEach(name -> JobLock.refuseOwn(endpoints, name));
        }
        return Wait.forSet(listed, toMillis(timeout), options).run(this::send).map(LockSet::new);
    }

    /** Runs a job once for a key, as {@link #once(String, String, Duration, LockOptions, Job)} does without a timeout. */
    public <E extends Exception> boolean once(String name, String key, Job<E> job) throws E, InterruptedException {
        return once(name, key, LockOptions.defaults(), job);
    }

    /** Runs a job once for a key, as {@link #once(String, String, Duration, LockOptions, Job)} does without a timeout. */
    public <E extends Exception> boolean once(String name, String key, LockOptions options, Job<E> job) throws E, InterruptedException {
        return once(name, key, Duration.ofMillis(FOREVER_MILLIS), options, job);
    }

    /**
     * Waits for the lock, and runs the job in the calling thread, unless it has already succeeded with this key. The lock remembers
     * at least the last 32 keys, and shares them with {@code palisade lock --once}.
     *
     * <p>A run isn't recorded if the job throws, if its thread is interrupted, or if the lock is lost. The next caller then repeats it.
     * The job must wait for the futures that it starts.
     *
     * <p>If the job has used a fenced transaction that is still open, the lock stays held until that ends. Only a commit records
     * the run. Meanwhile, this thread skips the same key, and runs other keys under the same hold.
     *
     * @param key names the run, such as its scheduled time; it has at most 100 bytes
     * @param timeout limits the time until the job starts, also while no node is reachable
     * @return true if the job has run now, and false if it had succeeded before
     * @throws LockLostException if the lock was lost before the run was recorded
     * @throws PalisadeException with the name {@code WAIT_TIMED_OUT} after the timeout, or for the same reasons as {@link #lock}
     */
    public <E extends Exception> boolean once(String name, String key, Duration timeout, LockOptions options, Job<E> job)
            throws E, InterruptedException {
        Objects.requireNonNull(job, "job");
        OnceRecord.checkKey(Objects.requireNonNull(key, "key"));
        if (options.fields.containsKey("mode") || !options.fields.getOrDefault("capacity", 1).equals(1)) {
            throw PalisadeException.badArgument("`once` needs an exclusive lock with one slot; remove `shared` and `capacity`");
        }
        Wait wait = Wait.forLock(name, toMillis(timeout), OnceRecord.labeled(options, key));
        JobLock pending = JobLock.findOwn(endpoints, name);
        if (pending != null && pending.has(key)) {
            return false;
        }
        if (pending != null && pending.join(key)) {
            return new Once(pending, key, wait).runAndRelease(job);
        }
        Lock lock = wait.run(toMillis(timeout) < FOREVER_MILLIS ? this::sendJob : this::send)
                .orElseThrow(() -> new PalisadeException("WAIT_TIMED_OUT", name + " was not free in time", ""));
        return new Once(new JobLock(endpoints, lock, key), key, wait).runAndRelease(job);
    }

    /**
     * Returns the current holder of a lock, or the first one if there are several. Use it to find the leader of an election.
     *
     * @throws PalisadeException if the cluster refuses the request, or doesn't respond within 10 s
     */
    public Optional<Holder> holder(String name) throws InterruptedException {
        return read("get_lock", Json.write(Map.of("lock", name)), CALL_MILLIS_MAX).object("lock").list("slots", Json.class).stream()
                .filter(slot -> slot.has("held"))
                .flatMap(slot -> slot.object("held").list("holders", Json.class).stream())
                .map(Holder::of)
                .findFirst();
    }

    /** Starts to follow the holder of a lock. All observers of a client share one connection. */
    public HolderObserver observe(String name) {
        return observers.add(Objects.requireNonNull(name, "name"));
    }

    /**
     * Asks the cluster whether the sender of a sequencer still holds its lock. An invalid or missing sequencer is a result, and no
     * error. The holder can lose the lock right after the call, so still compare the token in one step with your write.
     *
     * <p>Concurrent checks share requests. The timeout includes the time that a check spends queued.
     *
     * @throws PalisadeException if the cluster refuses the request, or doesn't respond within 10 s
     */
    public CheckResult check(String sequencer, Expected expected) throws InterruptedException {
        return check(sequencer, expected, Duration.ofMillis(CALL_MILLIS_MAX));
    }

    /** Works like {@link #check(String, Expected)}, but fails after this timeout if it is shorter than 10 s. */
    public CheckResult check(String sequencer, Expected expected, Duration timeout) throws InterruptedException {
        String text = Objects.requireNonNullElse(sequencer, "");
        String request = expected.toRequest(text);
        long millis = Math.min(toMillis(timeout), CALL_MILLIS_MAX);
        if (expected.isBatchable(text)) {
            return CheckResult.of(checks.check(request, millis));
        }
        return CheckResult.of(read("check_sequencer", request, millis).object("result"));
    }

    private Json read(String operation, String body, long timeoutMillis) throws InterruptedException {
        Moment started = Moment.now();
        var request = Request.of(operation, body, ttlMillis, Request.Kind.IMMEDIATE);
        var call = new Call(nodes, request, Call.Persistence.WHILE_REACHABLE, failure -> {});
        Response response;
        if (!reads.tryAcquire(timeoutMillis, MILLISECONDS)) {
            throw call.failure();
        }
        try {
            response = call.sendUntil(() -> isClosed || started.ageMillis() >= timeoutMillis)
                    .orElseThrow(() -> isClosed ? Session.canceled() : call.failure());
        } finally {
            reads.release();
        }
        if (response.kind() != Response.Kind.DONE) {
            throw response.error();
        }
        return response.body();
    }

    /**
     * Asks a node for the ID of its cluster.
     *
     * @throws PalisadeException if the cluster refuses the request, or doesn't respond within 10 s
     */
    public String clusterId() throws InterruptedException {
        return Question.STATUS.ask(nodes).text("cluster_id");
    }

    /**
     * Ends all waits and observers with the error {@code CANCELLED}, and ends the client's connections and threads.
     *
     * <p>Locks that you haven't closed are lost. They expire instead of being released, because your work may still be running.
     */
    @Override
    public void close() {
        synchronized (sessions) {
            isClosed = true;
        }
        observers.close();
        for (Session session : sessions) {
            synchronized (session) {
                session.leaveQueues();
                if (session.holds > 0) {
                    session.abandon("its client was closed");
                }
            }
        }
        awaitReleases();
        sessions.forEach(session -> session.abandon("its client was closed"));
        nodes.close();
    }

    private static long toMillis(Duration timeout) {
        return Math.max(0, Math.min(MILLISECONDS.convert(timeout), FOREVER_MILLIS));
    }

    /** A scheduler doesn't repeat a tick, so a job with a timeout waits through an outage. */
    private Session sendJob(Acquisition acquisition) {
        acquisition.isPatient = true;
        acquisition.isJob = true;
        return send(acquisition);
    }

    /** Sends an acquisition in the client's session, and begins a new session if necessary. */
    private Session send(Acquisition acquisition) {
        synchronized (sessions) {
            if (isClosed) {
                throw Session.canceled();
            }
            while (latest == null || !latest.add(acquisition)) {
                var session = new Session(nodes, ttlMillis, clientName, latest);
                sessions.add(session);
                session.finished.thenRun(() -> sessions.remove(session));
                latest = session;
            }
            return latest;
        }
    }

    /** Gives the requests in the background some time to finish. */
    private void awaitReleases() {
        Moment started = Moment.now();
        sessions.forEach(session -> Background.await(session.outbox.whenIdle(), CLOSE_MILLIS_MAX - started.ageMillis()));
    }

    /** Avoids {@code InetAddress.getLocalHost}, which can wait for DNS. */
    private static String findHostName() {
        try {
            return Files.readAllLines(Path.of("/proc/sys/kernel/hostname")).get(0);
        } catch (IOException notLinux) {
            return System.getenv().getOrDefault("HOSTNAME", "java");
        }
    }

    /** The settings of a new client. */
    public static final class Builder {
        private String context = "";
        private List<String> endpoints = List.of();
        private Duration ttl = DEFAULT_TTL;
        private String clientName = "";

        private Builder() {}

        /** Uses this context instead of {@code PALISADE_CONTEXT}. A value with a slash or a dot is a file, any other is a name. */
        public Builder context(String nameOrFile) {
            context = Objects.requireNonNull(nameOrFile, "nameOrFile");
            return this;
        }

        /** Uses these nodes, as {@code host:port}. Unless a context is named, the client uses neither TLS nor an access token. */
        public Builder endpoints(String... endpoints) {
            this.endpoints = List.of(endpoints);
            return this;
        }

        /** Sets how long the cluster keeps a lock without a renewal: 2 s to 24 h. The default is 10 s. */
        public Builder ttl(Duration ttl) {
            // The cluster checks the range, but it would replace 0 with its own default.
            if (ttl.toMillis() <= 0) {
                throw new IllegalArgumentException("the TTL must be between 2 s and 24 h, but is " + ttl.toMillis() + " ms");
            }
            this.ttl = ttl;
            return this;
        }

        /** Sets the name that {@code palisade who} shows for this client. The default is the host and the process ID. */
        public Builder clientName(String clientName) {
            this.clientName = Objects.requireNonNull(clientName, "clientName");
            return this;
        }

        /**
         * Reads the context and returns the client. It opens no connection yet, so it also succeeds while the cluster is down.
         *
         * <p>The client uses the first of these that exists: {@link #context}, {@code PALISADE_CONTEXT}, {@link #endpoints},
         * {@code PALISADE_ENDPOINTS}, the selected context, and {@code 127.0.0.1:7170}. If you set {@link #endpoints} and
         * also name a context, the client connects to these endpoints with the TLS settings and the credential of the context.
         * Under {@code palisade dev -- COMMAND}, it always uses the private cluster of that command.
         *
         * @throws PalisadeException if the context is missing or invalid
         */
        public Palisade connect() {
            return new Palisade(this);
        }
    }
}
