package palisade;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.sql.SQLException;
import java.sql.SQLWarning;
import java.sql.Statement;
import java.util.HashSet;
import java.util.Set;

/** Tells the user what makes a test pass or fail by surprise under a private cluster. */
final class TestRun {
    static final boolean IS_RUNNING = !System.getenv().getOrDefault("PALISADE_TEST_CLUSTER", "").isEmpty();
    /** The IDs of the clusters of {@code palisade dev -- COMMAND} start like this. */
    static final String PRIVATE_CLUSTER = "7e577e577e577e57";
    /** The SQL of the fence starts its notes with the same words. */
    private static final String START = "palisade: in this test run, ";
    /** Limits the memory for the lines that were told already. */
    private static final int LINES_MAX = 1_000;
    private static final Set<String> TOLD = new HashSet<>();

    private TestRun() {}

    static void tellSkip(String name, String key) {
        if (IS_RUNNING) {
            tell(START + "the job " + name + " was skipped, because it had already succeeded with the key " + key
                    + "; if another test did that, give each test its own key");
        }
    }

    /** Passes on the notes that the fence has sent during the last execution of a statement. */
    static void passOnNotes(Statement statement) throws SQLException {
        if (!IS_RUNNING || statement.isClosed()) {
            return;
        }
        for (SQLWarning warning = statement.getWarnings(); warning != null; warning = warning.getNextWarning()) {
            Store.messageOf(warning).lines().findFirst().filter(line -> line.startsWith(START)).ifPresent(TestRun::tell);
        }
    }

    /** Test runners hide the output of tests that pass. So {@code palisade dev} offers a file, which it prints at the end. */
    private static synchronized void tell(String line) {
        if (TOLD.size() >= LINES_MAX || !TOLD.add(line)) {
            return;
        }
        try {
            Files.writeString(Path.of(System.getenv().getOrDefault("PALISADE_TEST_NOTES", "")), line + "\n", StandardOpenOption.APPEND);
        } catch (IOException noFile) {
            System.err.println(line);
        }
    }
}
