package palisade;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertTrue;

import java.io.BufferedReader;
import java.io.IOException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;

/** Another JVM with the class path of the tests. */
final class Child implements AutoCloseable {
    final Process process;
    private final BufferedReader output;

    Child(Class<?> main, String... options) throws IOException {
        this(main, Map.of(), options);
    }

    Child(Class<?> main, Map<String, String> variables, String... options) throws IOException {
        this(main, List.of(), variables, options);
    }

    Child(Class<?> main, List<String> arguments, Map<String, String> variables, String... options) throws IOException {
        var command = new ArrayList<>(List.of(Path.of(System.getProperty("java.home"), "bin", "java").toString(),
                "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-cp", System.getProperty("java.class.path")));
        command.addAll(List.of(options));
        command.add(main.getName());
        command.addAll(arguments);
        var builder = new ProcessBuilder(command).redirectError(ProcessBuilder.Redirect.INHERIT);
        builder.environment().putAll(variables);
        process = builder.start();
        output = process.inputReader();
    }

    void expect(String line) throws IOException {
        assertEquals(line, output.readLine());
    }

    /** Skips lines until one starts with this text. */
    void awaitLine(String start) {
        assertTrue("the program has ended before it printed: " + start, output.lines().anyMatch(line -> line.startsWith(start)));
    }

    /** Sends SIGTERM. Unlike {@link Process#destroy}, it keeps the pipes open. */
    void terminate() {
        process.toHandle().destroy();
    }

    @Override
    public void close() {
        process.destroyForcibly();
    }
}
