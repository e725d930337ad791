package palisade;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Predicate;

/**
 * Lets the conformance suite control the Java client. It reads one JSON command per line from stdin, and prints each answer as
 * a line of JSON. docs/internals/conformance.md describes the commands.
 */
final class Actor {
    private final PrintStream output = new PrintStream(System.out, true, UTF_8);
    private final Map<Long, Thread> calls = new ConcurrentHashMap<>();
    private final Map<Long, Lock> locks = new ConcurrentHashMap<>();
    private final Map<Long, LockSet> sets = new ConcurrentHashMap<>();
    /** Each running job waits for its `finish` call. */
    private final Map<Long, CompletableFuture<Json>> jobs = new ConcurrentHashMap<>();
    private volatile Palisade client;

    public static void main(String[] arguments) throws IOException {
        var actor = new Actor();
        try (var input = new BufferedReader(new InputStreamReader(System.in, UTF_8))) {
            input.lines().map(Json::parse).forEach(actor::start);
        }
    }

    private void start(Json call) {
        if (call.text("do").equals("finish")) {
            // The thread of the job answers.
            jobs.get(call.number("lock")).complete(call);
            return;
        }
        var thread = new Thread(() -> answer(call));
        thread.setDaemon(true);
        calls.put(call.number("id"), thread);
        thread.start();
    }

    private void answer(Json call) {
        var answer = new HashMap<String, Object>();
        try {
            answer.putAll(perform(call));
        } catch (InterruptedException error) {
            answer.putAll(Map.of("error", "canceled", "message", error.toString()));
        } catch (IOException error) {
            answer.putAll(Map.of("error", "failed", "message", error.getMessage()));
        } catch (PalisadeException error) {
            String name = Map.of("LOCK_LOST", "lost", "WAIT_TIMED_OUT", "timeout").getOrDefault(error.name(), error.name());
            answer.putAll(Map.of("error", name, "message", error.getMessage()));
        }
        calls.remove(call.number("id"));
        CompletableFuture<Json> finish = jobs.remove(call.number("id"));
        answer.put("id", (finish == null ? call : finish.join()).number("id"));
        output.println(Json.write(answer));
    }

    private Map<String, ?> perform(Json call) throws InterruptedException, IOException {
        switch (call.text("do")) {
            case "connect" -> client =
                    Palisade.builder().context(call.text("context")).ttl(Duration.ofMillis(call.number("ttl_ms"))).connect();
            case "cancel" -> calls.computeIfPresent(call.number("of"), (id, thread) -> {
                thread.interrupt();
                return thread;
            });
            case "check" -> findLock(call).check();
            case "unlock" -> findLock(call).close();
            case "observe" -> observe(call);
            case "lock" -> {
                return lock(call);
            }
            case "lock_all" -> {
                return lockAll(call);
            }
            case "once" -> {
                Duration timeout = Duration.ofMillis(call.has("timeout_ms") ? call.number("timeout_ms") : Long.MAX_VALUE);
                return Map.of("ran", client.once(call.text("name"), call.text("key"), timeout, readOptions(call), run -> work(call, run)));
            }
            case "check_sequencer" -> {
                Json request = call.object("request");
                CheckResult result = call.has("timeout_ms")
                        ? client.check(request.text("sequencer"), readExpected(request), Duration.ofMillis(call.number("timeout_ms")))
                        : client.check(request.text("sequencer"), readExpected(request));
                return Map.of("current", result.isCurrent(), "state", result.state(), "token", result.token(), "slot", result.slot());
            }
            case "flood" -> {
                return flood(call);
            }
            case "sequencer" -> {
                return Map.of("sequencer", findLock(call).sequencer());
            }
            case "holder" -> {
                return Collections.singletonMap("holder", describe(client.holder(call.text("name"))));
            }
            default -> throw new IllegalArgumentException("unknown call: " + call);
        }
        return Map.of();
    }

    private Map<String, ?> lock(Json call) throws InterruptedException {
        Optional<Lock> acquired = call.has("timeout_ms")
                ? client.tryLock(call.text("name"), Duration.ofMillis(call.number("timeout_ms")), readOptions(call))
                : Optional.of(client.lock(call.text("name"), readOptions(call)));
        if (acquired.isEmpty()) {
            return Map.of("error", "timeout", "message", "");
        }
        Lock lock = acquired.get();
        keep(call, lock);
        return Map.of("token", lock.token(), "slot", lock.slot(), "sequencer", lock.sequencer());
    }

    private Map<String, ?> lockAll(Json call) throws InterruptedException {
        List<Json> parts = call.list("locks", Json.class);
        Predicate<Json> isShared = part -> Boolean.TRUE.equals(part.fields().get("shared"));
        List<String> names = parts.stream().filter(isShared.negate()).map(part -> part.text("name")).toList();
        String[] shared = parts.stream().filter(isShared).map(part -> part.text("name")).toArray(String[]::new);
        LockOptions options = readOptions(call).sharedLocks(shared);
        Optional<LockSet> acquired = call.has("timeout_ms")
                ? client.tryLockAll(names, Duration.ofMillis(call.number("timeout_ms")), options)
                : Optional.of(client.lockAll(names, options));
        if (acquired.isEmpty()) {
            return Map.of("error", "timeout", "message", "");
        }
        List<Lock> all = acquired.get().locks();
        sets.put(call.number("id"), acquired.get());
        keep(call, all.get(all.size() - 1));
        return Map.of("locks", all.stream()
                .map(lock -> Map.of("name", lock.name(), "token", lock.token(), "sequencer", lock.sequencer()))
                .toList());
    }

    private Lock findLock(Json call) {
        return call.has("name") ? sets.get(call.number("lock")).get(call.text("name")) : locks.get(call.number("lock"));
    }

    private void observe(Json call) throws InterruptedException {
        try (HolderObserver observer = client.observe(call.text("name"))) {
            while (true) {
                var event = new HashMap<String, Object>(Map.of("event", "holder", "observer", call.number("id")));
                event.put("holder", describe(observer.next()));
                output.println(Json.write(event));
            }
        }
    }

    private static Map<String, ?> describe(Optional<Holder> found) {
        return found.map(holder -> Map.of("token", holder.token(), "client", holder.client(), "metadata", holder.metadata())).orElse(null);
    }

    private Map<String, ?> flood(Json call) throws InterruptedException, IOException {
        List<String[]> holds = Files.readAllLines(Path.of(call.text("file"))).stream().map(line -> line.split(" ")).toList();
        int workers = (int) call.number("workers");
        var pool = (ThreadPoolExecutor) Executors.newFixedThreadPool(workers);
        pool.prestartAllCoreThreads();
        var count = new AtomicInteger();
        Moment began = Moment.now();
        Callable<Void> work = () -> {
            while (began.ageMillis() < call.number("duration_ms")) {
                String[] hold = holds.get(count.getAndIncrement() % holds.size());
                CheckResult result = client.check(hold[1], Expected.lock(hold[0]));
                if (!result.isCurrent()) {
                    throw new IOException(result.message());
                }
            }
            return null;
        };
        try {
            for (Future<Void> worker : pool.invokeAll(Collections.nCopies(workers, work))) {
                worker.get();
            }
            return Map.of("checks", count.get(), "elapsed_ms", began.ageMillis());
        } catch (ExecutionException failed) {
            throw new IOException(failed.getCause());
        } finally {
            pool.shutdown();
        }
    }

    private void work(Json call, Run run) throws IOException {
        // A cancel that comes too late leaves the job untouched.
        calls.remove(call.number("id"));
        Thread.interrupted();
        var finish = new CompletableFuture<Json>();
        jobs.put(call.number("id"), finish);
        keep(call, run.lock());
        output.println(Json.write(Map.of("id", call.number("id"), "ran", true, "token", run.token(), "idempotency_key", run.idempotencyKey())));
        if (Boolean.TRUE.equals(finish.join().fields().get("fail"))) {
            throw new IOException("the job has failed");
        }
    }

    private void keep(Json call, Lock lock) {
        locks.put(call.number("id"), lock);
        lock.onLost(() -> output.println(Json.write(Map.of("event", "lost", "lock", call.number("id")))));
    }

    private static Expected readExpected(Json request) {
        Expected expected = Expected.lock(request.text("lock"));
        if (request.has("mode")) {
            expected = request.text("mode").equals("shared") ? expected.shared() : expected.exclusive();
        }
        if (request.has("slot")) {
            expected = expected.slot((int) request.number("slot"));
        }
        if (request.has("capacity")) {
            expected = expected.capacity((int) request.number("capacity"));
        }
        return request.has("token") ? expected.token(request.number("token")) : expected;
    }

    private static LockOptions readOptions(Json call) {
        LockOptions options = LockOptions.defaults().metadata(call.text("metadata"));
        if (call.has("capacity")) {
            options = options.capacity((int) call.number("capacity"));
        }
        if (call.has("lock_delay_ms")) {
            options = options.lockDelay(Duration.ofMillis(call.number("lock_delay_ms")));
        }
        if (call.has("hold_max_ms")) {
            options = options.holdMax(Duration.ofMillis(call.number("hold_max_ms")));
        }
        return Boolean.TRUE.equals(call.fields().get("shared")) ? options.shared() : options;
    }
}
