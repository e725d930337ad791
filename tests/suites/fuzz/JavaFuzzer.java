package palisade;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayOutputStream;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import java.util.SplittableRandom;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Predicate;

/**
 * Gives a target of {@link JavaTargets} seeded mutations. It doesn't measure coverage.
 *
 * <p>The arguments are {@code TARGET SEED INPUTS_MAX SECONDS_MAX}, or {@code TARGET BASE64} to replay one input.
 */
final class JavaFuzzer {
    private static final List<String> WORDS = List.of("\r\n", "0", "-1", "7fffffff", "2147483648", "9".repeat(30), "[".repeat(31),
            "x".repeat(9_000), "a: b\r\n".repeat(101), "null", "[]", "{}", "\"", ",", ";", ":", "1e999", "\\u", "\\ud800", "\025");
    /** A run that takes this much longer than planned counts as a hang. */
    private static final int HANG_SECONDS = 60;

    private final Predicate<byte[]> target;
    private final List<byte[]> seeds;
    private volatile byte[] input = {};
    private volatile long executions;

    private JavaFuzzer(Predicate<byte[]> target, List<String> seeds) {
        this.target = target;
        this.seeds = seeds.stream().map(seed -> seed.getBytes(UTF_8)).toList();
    }

    public static void main(String[] arguments) throws InterruptedException {
        JavaFuzzer fuzzer = switch (arguments[0]) {
            case "java_http" -> new JavaFuzzer(JavaTargets::http, JavaTargets.RESPONSES);
            case "java_json" -> new JavaFuzzer(JavaTargets::json, JavaTargets.DOCUMENTS);
            default -> throw new IllegalArgumentException("there is no fuzz target " + arguments[0]);
        };
        if (arguments.length == 2) {
            fuzzer.target.test(Base64.getDecoder().decode(arguments[1]));
            return;
        }
        var random = new SplittableRandom(Long.parseLong(arguments[1]));
        long inputsMax = Long.parseLong(arguments[2]);
        long seconds = Long.parseLong(arguments[3]);
        int status = 0;
        try {
            CompletableFuture.runAsync(() -> fuzzer.run(random, inputsMax, seconds)).get(seconds + HANG_SECONDS, TimeUnit.SECONDS);
        } catch (ExecutionException | TimeoutException violation) {
            violation.printStackTrace();
            System.err.println("replay the input with: tests/suites/fuzz/java-fuzzer " + arguments[0] + " '"
                    + Base64.getEncoder().encodeToString(fuzzer.input) + "'");
            status = 1;
        }
        // `run` reads this line, which libFuzzer also prints.
        System.out.println("stat::number_of_executed_units: " + fuzzer.executions);
        System.exit(status);
    }

    private void run(SplittableRandom random, long inputsMax, long seconds) {
        if (!seeds.stream().allMatch(this::execute)) {
            throw new AssertionError("a seed is refused");
        }
        long start = System.nanoTime();
        while (executions < inputsMax && System.nanoTime() - start < TimeUnit.SECONDS.toNanos(seconds)) {
            byte[] data = pick(random, seeds);
            // Each mutation that is accepted gets more changes, so that inputs can move far from their seed.
            for (int changes = 0; changes < 20; changes++) {
                data = change(random, data);
                if (!execute(data) && random.nextBoolean()) {
                    break;
                }
            }
        }
    }

    private boolean execute(byte[] data) {
        input = data;
        executions++;
        return target.test(data);
    }

    private byte[] change(SplittableRandom random, byte[] data) {
        byte[] other = pick(random, seeds);
        int from = random.nextInt(other.length);
        byte[] inserted = switch (random.nextInt(4)) {
            case 0 -> new byte[0];
            case 1 -> new byte[] {(byte) random.nextInt(256)};
            case 2 -> pick(random, WORDS).getBytes(UTF_8);
            default -> Arrays.copyOfRange(other, from, Math.min(other.length, from + random.nextInt(16)));
        };
        int start = random.nextInt(data.length + 1);
        int end = Math.min(data.length, start + pick(random, List.of(0, 1, 1, 2, 4, 6, 11)));
        var changed = new ByteArrayOutputStream();
        changed.write(data, 0, start);
        changed.writeBytes(inserted);
        changed.write(data, end, data.length - end);
        return changed.toByteArray();
    }

    private static <T> T pick(SplittableRandom random, List<T> items) {
        return items.get(random.nextInt(items.size()));
    }
}
