package palisade;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.time.Duration;
import java.util.Collections;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;

/**
 * Lets the conformance suite control the Java client. It reads one JSON command per line from stdin, and prints each answer as
 * a line of JSON. clients/conformance/README.md describes the commands.
 */
final class Actor {
    private final PrintStream output = new PrintStream(System.out, true, UTF_8);
    private final Map<Long, Thread> calls = new ConcurrentHashMap<>();
    private final Map<Long, Lock> locks = new ConcurrentHashMap<>();
    private volatile Palisade client;

    public static void main(String[] arguments) throws IOException {
        var actor = new Actor();
        try (var input = new BufferedReader(new InputStreamReader(System.in, UTF_8))) {
            input.lines().map(Json::parse).forEach(actor::start);
        }
    }

    private void start(Json call) {
        var thread = new Thread(() -> answer(call));
        thread.setDaemon(true);
        calls.put(call.number("id"), thread);
        thread.start();
    }

    private void answer(Json call) {
        var answer = new HashMap<String, Object>(Map.of("id", call.number("id")));
        try {
            answer.putAll(perform(call));
        } catch (InterruptedException error) {
            answer.putAll(Map.of("error", "canceled", "message", error.toString()));
        } catch (PalisadeException error) {
            answer.putAll(Map.of("error", error instanceof LockLostException ? "lost" : error.name(), "message", error.getMessage()));
        }
        output.println(Json.write(answer));
    }

    private Map<String, ?> perform(Json call) throws InterruptedException {
        switch (call.text("do")) {
            case "connect" -> client =
                    Palisade.builder().context(call.text("context")).ttl(Duration.ofMillis(call.number("ttl_ms"))).connect();
            case "cancel" -> calls.get(call.number("of")).interrupt();
            case "check" -> locks.get(call.number("lock")).check();
            case "unlock" -> locks.get(call.number("lock")).close();
            case "lock" -> {
                return lock(call);
            }
            case "holder" -> {
                return Collections.singletonMap("holder", client.holder(call.text("name"))
                        .map(holder -> Map.of("token", holder.token(), "client", holder.client(), "metadata", holder.metadata()))
                        .orElse(null));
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
        locks.put(call.number("id"), lock);
        lock.onLost(() -> output.println(Json.write(Map.of("event", "lost", "lock", call.number("id")))));
        return Map.of("token", lock.token(), "slot", lock.slot(), "sequencer", lock.sequencer());
    }

    private static LockOptions readOptions(Json call) {
        LockOptions options = LockOptions.defaults().metadata(call.text("metadata"));
        if (call.has("capacity")) {
            options = options.capacity((int) call.number("capacity"));
        }
        if (call.has("lock_delay_ms")) {
            options = options.lockDelay(Duration.ofMillis(call.number("lock_delay_ms")));
        }
        return Boolean.TRUE.equals(call.fields().get("shared")) ? options.shared() : options;
    }
}
