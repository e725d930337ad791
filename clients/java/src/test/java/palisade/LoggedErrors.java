package palisade;

import java.lang.invoke.MethodHandles;
import java.util.Arrays;
import java.util.List;
import java.util.logging.Handler;
import java.util.logging.Level;
import java.util.logging.LogRecord;
import java.util.logging.Logger;

/**
 * Runs the main class that its first argument names, and fails if that program logs an error or has an uncaught exception. Pools and
 * frameworks often log an error and go on, so a test alone would pass.
 */
public final class LoggedErrors extends Handler {
    /** These libraries log each start and each broken connection. The references keep the loggers, and their levels, alive. */
    private static final List<Logger> VERBOSE = List.of(Logger.getLogger("com.zaxxer"), Logger.getLogger("org.eclipse.jetty"));
    private static volatile boolean hasFailed;

    private LoggedErrors() {}

    public static void main(String[] arguments) throws Throwable {
        VERBOSE.forEach(logger -> logger.setLevel(Level.SEVERE));
        Logger.getLogger("").addHandler(new LoggedErrors());
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            report("uncaught in " + thread.getName() + ": " + error);
            error.printStackTrace();
        });
        // JUnit calls System.exit, so only a hook can still change the status.
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            if (hasFailed) {
                Runtime.getRuntime().halt(1);
            }
        }));
        var main = MethodHandles.lookup().unreflect(Class.forName(arguments[0]).getMethod("main", String[].class)).asFixedArity();
        main.invoke(Arrays.copyOfRange(arguments, 1, arguments.length));
    }

    @Override
    public void publish(LogRecord record) {
        if (record.getLevel().intValue() >= Level.SEVERE.intValue()) {
            report(record.getLoggerName() + ": " + record.getMessage() + (record.getThrown() == null ? "" : ": " + record.getThrown()));
        }
    }

    @Override
    public void flush() {}

    @Override
    public void close() {}

    private static void report(String message) {
        hasFailed = true;
        System.err.println("LOGGED ERROR: " + message.replace('\n', ' '));
    }
}
