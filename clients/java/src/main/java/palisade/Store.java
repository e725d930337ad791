package palisade;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.HexFormat;
import java.util.Objects;
import java.util.Set;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * Calls the SQL of the fence in one kind of database. That SQL compares the tokens.
 *
 * <p>The calls have literals instead of parameters. A driver would turn them into named statements, which PgBouncer can't follow.
 */
abstract class Store {
    private static final Pattern STALE = Pattern.compile("stale token (\\d{1,16})\\b.*(?:lowest accepted is|the row has) (\\d{1,16})");
    private static final Set<String> FENCE_STATES = Set.of("PF400", "PF410", "PF425", "PF428", "PF500");

    enum Check {
        CLAIM("palisade_claim"),
        SHARE("palisade_share"),
        SHARE_UNLESS_READ_ONLY("palisade_share"),
        SHARE_IF_WRITTEN("palisade_share"),
        ADMIT("palisade_admit");

        final String routine;

        Check(String routine) {
            this.routine = routine;
        }
    }

    /** Invariant: {@code cluster} has only hex digits. */
    record Grant(String cluster, String lock, int slot, long token) {
        /** Returns the four arguments of a check. {@code lockLiteral} is the name of the lock in the dialect of the store. */
        String arguments(String lockLiteral) {
            return "('" + cluster + "', " + lockLiteral + ", " + slot + ", " + token + ")";
        }

        String lockInHex() {
            return HexFormat.of().formatHex(lock.getBytes(UTF_8));
        }
    }

    final Dialect dialect;

    Store(Dialect dialect) {
        this.dialect = dialect;
    }

    /** Returns false if the check was skipped, because the transaction is read-only. */
    abstract boolean check(Connection db, Check check, Grant grant) throws SQLException;

    abstract void requireTransaction(Connection db) throws SQLException;

    abstract boolean isMissingSql(SQLException error);

    void install(Connection db, String schema) throws SQLException {
        execute(db, schema);
    }

    /** Begins a transaction if the driver expects one that the database no longer has, and returns whether it did so. */
    boolean reopen(Connection db) throws SQLException {
        return false;
    }

    /** Logs if a plain check leaves writes unprotected. */
    void warnAboutGaps(Connection db) throws SQLException {}

    /** Returns the high-water mark if the error rejects the token of the grant, and otherwise 0. */
    long findHigherMark(Connection db, SQLException error, Grant grant) {
        Matcher stale = STALE.matcher(messageOf(error));
        boolean isRejection = "PF412".equals(error.getSQLState()) && stale.find() && Long.parseLong(stale.group(1)) == grant.token();
        return isRejection ? Long.parseLong(stale.group(2)) : 0;
    }

    /** Translates the error of a check. Deadlocks and timeouts keep the type of the driver, by which frameworks decide to retry. */
    SQLException explain(SQLException error) {
        if (error instanceof FenceException) {
            return error;
        }
        if (FENCE_STATES.contains(String.valueOf(error.getSQLState()))) {
            String message = messageOf(error).lines().findFirst().orElse("").replaceFirst("^.*?palisade: ", "");
            return new FenceException("CANNOT_DECIDE", message, error.getSQLState(), error);
        }
        return isMissingSql(error) ? FenceException.notInstalled(error) : error;
    }

    static void execute(Connection db, String sql) throws SQLException {
        try (Statement statement = db.createStatement()) {
            statement.execute(sql);
        }
    }

    /** Returns the first column of the first row, or null if there is no row. */
    static String queryText(Connection db, String sql) throws SQLException {
        try (Statement statement = db.createStatement(); var rows = statement.executeQuery(sql)) {
            return rows.next() ? rows.getString(1) : null;
        }
    }

    /** Returns whether the connection is gone. 57P01 is PostgreSQL's state for an ended session, and 1927 is MariaDB's number. */
    static boolean isDisconnection(SQLException error) {
        String state = String.valueOf(error.getSQLState());
        return state.startsWith("08") || state.equals("57P01") || error.getErrorCode() == 1927;
    }

    static String messageOf(SQLException error) {
        return String.valueOf(error.getMessage());
    }

    /** Reads a file that the build has copied from crates/fence/src/adapters. */
    static String readSql(String name) {
        try (InputStream file = Store.class.getResourceAsStream(name + ".sql")) {
            return new String(Objects.requireNonNull(file, "the jar lacks palisade/" + name + ".sql").readAllBytes(), UTF_8);
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
