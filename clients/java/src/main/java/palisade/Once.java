package palisade;

import java.lang.System.Logger.Level;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;

/** Runs a job under a held lock, unless the lock's checkpoint has its key. */
final class Once {
    /** The time for which a finished job tries to save its record. It is the same in all clients. */
    private static final long RECORD_MILLIS_MAX = 300_000;

    private final JobLock shared;
    private final Lock lock;
    private final String key;
    private final Wait wait;
    private boolean hasStarted;
    private boolean isPending;

    Once(JobLock shared, String key, Wait wait) {
        this.shared = shared;
        lock = shared.lock;
        this.key = key;
        this.wait = wait;
    }

    /** Returns false if the job has succeeded before. */
    <E extends Exception> boolean runAndRelease(Job<E> job) throws E, InterruptedException {
        try {
            return run(job);
        } finally {
            if (!isPending) {
                shared.leave(key, hasStarted ? Palisade.CALL_MILLIS_MAX : Math.min(Palisade.CALL_MILLIS_MAX, wait.millisToCleanUp()));
            }
        }
    }

    private <E extends Exception> boolean run(Job<E> job) throws E, InterruptedException {
        String checkpoint = read();
        if (shared.isDone(key, checkpoint)) {
            TestRun.tellSkip(lock.name(), key);
            return false;
        }
        if (checkpoint.isEmpty()) {
            // If the cluster has no room for another checkpoint, fail before the job runs. Afterwards, each machine would repeat it.
            save("[]", JobLock.RESERVE_REVISION, millisToPrepare());
        }
        lock.check();
        hasStarted = true;
        job.run(new Run(lock, key));
        lock.check();
        // A job may return early after an interrupt, and only leave the flag set.
        if (Thread.interrupted()) {
            throw new InterruptedException(lock.name() + " was interrupted, so its run for " + key + " is not recorded");
        }
        CompletableFuture<Boolean> work = awaitCommits();
        if (work.getNow(false)) {
            shared.record(key, this::record);
        } else {
            isPending = true;
            shared.keepForThread();
            work.thenAccept(this::finishPending);
        }
        return true;
    }

    /** Returns whether all open transactions commit that the job has used. */
    private CompletableFuture<Boolean> awaitCommits() {
        var all = CompletableFuture.completedFuture(true);
        for (Commit commit : List.copyOf(lock.commits)) {
            all = all.thenCombine(commit.await(lock), Boolean::logicalAnd);
        }
        return all;
    }

    /** Runs inside the application's commit. That has succeeded, so it must not throw. */
    private void finishPending(boolean hasCommitted) {
        try {
            if (hasCommitted) {
                shared.record(key, this::record);
            }
        } catch (PalisadeException error) {
            Background.log(Level.WARNING, error.getMessage());
        } finally {
            shared.leave(key, Palisade.CALL_MILLIS_MAX);
        }
    }

    private String read() throws InterruptedException {
        Json state = call("get_lock", Map.of("lock", lock.name()), millisToPrepare()).object("lock");
        if (state.number("token") != lock.token()) {
            throw new LockLostException(lock.name(), "the cluster has ended its hold");
        }
        return state.list("slots", Json.class).stream()
                .filter(slot -> slot.number("slot") == 0)
                .map(slot -> slot.text("checkpoint"))
                .findFirst()
                .orElse("");
    }

    /** The job is done, so an interrupt doesn't stop this. */
    private void record(String checkpoint, int revision) {
        var outcome = new CompletableFuture<PalisadeException>();
        lock.session.nodes.threads.execute(() -> {
            try {
                save(checkpoint, revision, RECORD_MILLIS_MAX);
                outcome.complete(null);
            } catch (PalisadeException error) {
                outcome.complete(error);
            } catch (InterruptedException | RuntimeException error) {
                outcome.complete(new PalisadeException(PalisadeException.UNAVAILABLE, error.toString(), ""));
            }
        });
        Background.await(outcome, RECORD_MILLIS_MAX + 1_000);
        PalisadeException error = outcome.getNow(new PalisadeException(PalisadeException.UNAVAILABLE, "no response", Call.ADVICE));
        if (error == null) {
            return;
        }
        String problem = "could not record that " + lock.name() + " has run for " + key + ", so it may run again: " + error.detail();
        throw error instanceof LockLostException
                ? new LockLostException(lock.name(), problem)
                : new PalisadeException(error.name(), problem, error.advice());
    }

    private void save(String checkpoint, int revision, long millis) throws InterruptedException {
        call("set_checkpoint", Map.of("key", lock.session.key, "number", lock.acquisition.number, "token", lock.token(),
                "lock", lock.name(), "slot", 0, "checkpoint", checkpoint, "revision", revision), millis);
    }

    private Json call(String operation, Map<String, Object> fields, long millis) throws InterruptedException {
        Moment started = Moment.now();
        var request = Request.of(operation, Json.write(fields), lock.session.ttlMillis, Request.Kind.IMMEDIATE);
        var call = new Call(lock.session.nodes, request, Call.Persistence.WHILE_ACCEPTED, failure -> {});
        // The record continues after the local lease, because the cluster checks the token, and may have kept the hold.
        Response response = call.sendUntil(() -> (!hasStarted && !lock.isHeld()) || started.ageMillis() >= millis).orElse(null);
        if (response == null) {
            lock.check();
            throw call.failure();
        }
        return switch (response.kind()) {
            case DONE -> response.body();
            case ENDED -> throw new LockLostException(lock.name(), response.describeError());
            case BUSY, TRANSIENT, UNAUTHENTICATED, FAILED -> throw response.error();
        };
    }

    /** The caller's timeout also limits the calls between the grant and the job. */
    private long millisToPrepare() {
        return Math.min(Palisade.CALL_MILLIS_MAX, wait.millisToDecide());
    }
}
