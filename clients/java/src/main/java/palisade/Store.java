package palisade;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.HexFormat;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Calls the SQL of the fence in one kind of database. That SQL compares the tokens. */
abstract class Store {
    private static final Pattern STALE = Pattern.compile("stale token (\\d{1,16})\\b.*(?:lowest accepted is|the row has) (\\d{1,16})");
    private static final Set<String> FENCE_STATES = Set.of("PF400", "PF410", "PF425", "PF428", "PF500");

    enum Check {
        CLAIM("palisade_claim"),
        /** It commits or rolls back together with a transaction of the application. */
        CLAIM_INSIDE("palisade_claim"),
        SHARE("palisade_share"),
        SHARE_UNLESS_READ_ONLY("palisade_share"),
        SHARE_IF_WRITTEN("palisade_share"),
        ADMIT("palisade_admit");

        final String routine;

        Check(String routine) {
            this.routine = routine;
        }

        boolean raisesMark() {
            return this == CLAIM || this == CLAIM_INSIDE || this == ADMIT;
        }
    }

    /** Invariant: {@code cluster} has only hex digits. */
    record Grant(String cluster, String lock, int slot, long token, boolean isAfterRelease) {
        Grant withoutGrace() {
            return new Grant(cluster, lock, slot, token, false);
        }

        /** Returns the four arguments of a check. {@code lockLiteral} is the name of the lock in the dialect of the store. */
        String arguments(String lockLiteral) {
            return arguments(lockLiteral, String.valueOf(token));
        }

        String arguments(String lockLiteral, String tokenText) {
            return "('" + cluster + "', " + lockLiteral + ", " + slot + ", " + tokenText + ")";
        }
    }

    /** The state of a connection's transaction, with the names that pgJDBC uses. */
    enum State { IDLE, OPEN, FAILED }

    /**
     * Says how to call the SQL in one database.
     *
     * @param prefix the quoted schema and a dot, or nothing
     * @param canPrepare false if a pooler may be in between, which might not follow the driver's named statements
     */
    record Home(String prefix, boolean canPrepare) {
        static final Home UNKNOWN = new Home("", false);
    }

    /** Says who may write to a protected table. If there are roles, only these need a token. */
    record Rule(String cluster, List<String> locks, List<String> roles) {}

    final Dialect dialect;

    Store(Dialect dialect) {
        this.dialect = dialect;
    }

    /** Returns false if the check was skipped because the transaction is read-only, or the claim because the server is a replica. */
    abstract boolean check(Connection db, Home home, Check check, Grant grant) throws SQLException;

    abstract void requireTransaction(Connection db) throws SQLException;

    abstract boolean isMissingSql(SQLException error);

    /** Without autocommit, the result may be OPEN although the transaction is still empty. */
    abstract State stateOf(Connection db) throws SQLException;

    abstract void protect(Connection db, List<String> tables, Rule rule) throws SQLException;

    void report(Connection db, List<String> tables, Rule rule) throws SQLException {
        throw new UnsupportedOperationException("only PostgreSQL supports report-only mode; call protect");
    }

    void unprotect(Connection db, List<String> tables) throws SQLException {
        throw new UnsupportedOperationException("unprotect needs PostgreSQL; in MySQL, drop the triggers whose names start with palisade_");
    }

    /** Makes a borrowed connection ready for a claim. Without autocommit afterwards, the transaction of the claim has begun. */
    void beginClaim(Connection db) throws SQLException {
        db.setAutoCommit(true);
    }

    /** Returns false if it is better to wait for another connection. Only a claim outside a transaction ends a frozen holder in MySQL. */
    boolean claimsWellInside(Connection db, Grant grant) throws SQLException {
        return grant.isAfterRelease();
    }

    /** Tells the database that the holds of the open transaction are released, so that a test run can name its later writes. */
    void noteRelease(Connection db) throws SQLException {}

    /** Returns whether an earlier check of the open transaction still locks the mark. */
    boolean locksMark(Connection db, Grant grant) throws SQLException {
        return true;
    }

    /** Returns whether the open transaction is on a replica and can't write, even if that server becomes the primary. */
    boolean readsOnReplica(Connection db) throws SQLException {
        return false;
    }

    /**
     * Undoes the session settings of earlier checks. No fenced transaction may be open. If that fails, this discards the connection
     * and returns false. It doesn't throw, because the caller's work has already succeeded or failed.
     */
    boolean restoreSession(Connection db) {
        return true;
    }

    /** Tells the databases behind a routing data source apart, without a round trip. */
    String addressOf(Connection db) throws SQLException {
        return String.valueOf(db.getMetaData().getURL());
    }

    Home findHome(Connection db) throws SQLException {
        return Home.UNKNOWN;
    }

    /** Returns whether the transaction is known to read from a snapshot that lacks the claim. */
    boolean hasOlderSnapshot(Connection db, Home home, Grant grant) throws SQLException {
        return false;
    }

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
            TestRun.passOnNotes(statement);
        }
    }

    /** Rolls back, and discards the connection if that fails. Otherwise its next user could continue a checked transaction. */
    static void rollBack(Connection db) throws SQLException {
        try {
            db.rollback();
        } catch (SQLException | RuntimeException error) {
            discard(db);
            throw error;
        }
    }

    /** Ends the session of a connection that may still carry a token, so that code without a lock can't write with it. */
    static void discard(Connection db) {
        try {
            abort(db);
            // Pools don't notice an abort. They evict the connection once a statement has failed on it.
            execute(db, "SELECT 1");
        } catch (SQLException | RuntimeException closed) {
            // Any further use of the connection fails in the same way.
        }
    }

    private static void abort(Connection db) throws SQLException {
        try {
            db.abort(Runnable::run);
        } catch (SQLException | RuntimeException | AbstractMethodError unsupported) {
            db.unwrap(Connection.class).close();
        }
    }

    /** Fails outside a transaction. */
    static void trySavepoint(Connection db) throws SQLException {
        execute(db, "SAVEPOINT palisade");
        execute(db, "RELEASE SAVEPOINT palisade");
    }

    static String hex(String text) {
        return HexFormat.of().formatHex(text.getBytes(UTF_8));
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
