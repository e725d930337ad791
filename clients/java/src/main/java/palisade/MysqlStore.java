package palisade;

import java.lang.System.Logger.Level;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;

/** Calls the procedures of mysql.sql. They roll the transaction back when they fail. */
final class MysqlStore extends Store {
    private static final int ACCESS_DENIED = 1142;
    private static final int NO_TABLE = 1146;
    private static final int NO_PROCEDURE = 1305;
    private static final int NO_SAVEPOINT = 1305;
    private static final int OPTION_PREVENTS_STATEMENT = 1290;
    private static final int TRANSACTION_HAS_BEGUN = 1568;
    private static final int READ_ONLY_TRANSACTION = 1792;
    /** Turns off MariaDB's idle timeout if the fence has set it. The new writer ID makes the triggers ignore earlier checks. */
    private static final String RESTORE_SESSION = "SET /*M! SESSION idle_write_transaction_timeout = CAST(IF(@palisade_set_timeout "
            + "AND @@idle_write_transaction_timeout = 30, 0, @@idle_write_transaction_timeout) AS UNSIGNED), */ "
            + "@palisade_set_timeout = NULL, @palisade_writer = uuid()";

    private final AtomicBoolean hasLookedForGaps = new AtomicBoolean();

    MysqlStore() {
        super(Dialect.MYSQL);
    }

    @Override
    boolean check(Connection db, Home home, Check check, Grant grant) throws SQLException {
        // The procedures have the permissions of their definer, which may let them write on a replica.
        if ((check == Check.CLAIM || check == Check.CLAIM_INSIDE) && isReplica(db)) {
            return false;
        }
        try {
            if (check == Check.CLAIM && grant.isAfterRelease()) {
                execute(db, "SET @palisade_after_release = " + grant.token());
            }
            execute(db, "CALL " + check.routine + grant.arguments("CONVERT(x'" + hex(grant.lock()) + "' USING utf8mb4)"));
            return true;
        } catch (SQLException error) {
            if (error.getErrorCode() == NO_PROCEDURE) {
                execute(db, "ROLLBACK");
            }
            throw error;
        }
    }

    /** {@code read_only} can be turned off in the middle of a transaction, so the transaction itself must be READ ONLY. */
    @Override
    boolean readsOnReplica(Connection db) throws SQLException {
        if (!isReplica(db)) {
            return false;
        }
        // Some drivers keep the read-only flag to themselves.
        if (db.isReadOnly()) {
            tryExecute(db, "SET TRANSACTION READ ONLY", TRANSACTION_HAS_BEGUN);
        }
        // Without autocommit, a transaction starts at its first table. Until then, SET TRANSACTION could make it writable.
        execute(db, "SELECT min(mark) FROM palisade_marks WHERE FALSE");
        return isReadOnly(db);
    }

    /** The procedure accepts a read-only transaction without locking anything. */
    @Override
    boolean locksMark(Connection db, Grant grant) throws SQLException {
        return !isReadOnly(db);
    }

    @Override
    boolean restoreSession(Connection db) {
        try {
            execute(db, RESTORE_SESSION);
            return true;
        } catch (SQLException | RuntimeException error) {
            discard(db);
            if (!(error instanceof SQLException cause && isDisconnection(cause))) {
                Background.log(Level.WARNING, "closed a database connection, because its fencing token could not be removed: " + error);
            }
            return false;
        }
    }

    @Override
    SQLException explain(SQLException error) {
        boolean isOnReplica = error.getErrorCode() == OPTION_PREVENTS_STATEMENT && messageOf(error).matches("(?s).*read.only.*");
        return isOnReplica ? FenceException.onReplica("check the token", "use the primary") : super.explain(error);
    }

    @Override
    String addressOf(Connection db) throws SQLException {
        return super.addressOf(db) + " " + db.getCatalog();
    }

    @Override
    State stateOf(Connection db) throws SQLException {
        try {
            if (db.getAutoCommit()) {
                trySavepoint(db);
            }
            return State.OPEN;
        } catch (SQLException error) {
            if (error.getErrorCode() != NO_SAVEPOINT) {
                throw error;
            }
            return State.IDLE;
        }
    }

    @Override
    void protect(Connection db, List<String> tables, Rule rule) throws SQLException {
        if (rule.locks().size() > 1 || Fence.isPattern(rule.locks().get(0))) {
            throw new IllegalArgumentException("the triggers of MySQL need the whole name of one lock, but this fence has " + rule.locks());
        }
        if (!rule.roles().isEmpty()) {
            throw new IllegalArgumentException("the triggers of MySQL apply to all users; remove the roles");
        }
        for (String table : tables) {
            for (String event : List.of("insert", "update", "delete")) {
                new MysqlTrigger(db, table, event).set(rule.cluster(), rule.locks().get(0));
            }
        }
    }

    @Override
    void requireTransaction(Connection db) {
        // The procedures check this themselves.
    }

    @Override
    boolean isMissingSql(SQLException error) {
        return error.getErrorCode() == NO_TABLE || error.getErrorCode() == NO_PROCEDURE;
    }

    /** Only the program {@code mysql} understands DELIMITER. A driver needs one statement at a time. */
    @Override
    void install(Connection db, String schema) throws SQLException {
        for (String statement : schema.split("(?m)^DELIMITER .*$")[1].split("(?m)//$")) {
            if (!statement.isBlank()) {
                execute(db, statement);
            }
        }
    }

    @Override
    void warnAboutGaps(Connection db) throws SQLException {
        String warning = hasLookedForGaps.getAndSet(true) ? null : queryText(db, "SELECT CAST(@palisade_warning AS char)");
        if (warning != null) {
            Background.log(Level.WARNING, warning);
        }
    }

    private static boolean isReplica(Connection db) throws SQLException {
        // Aurora's readers set only the second variable. Newer versions of MariaDB have names instead of numbers.
        return !queryText(db, "SELECT concat(@@global.read_only, @@global.innodb_read_only)").matches("(0|OFF){2}");
    }

    /** No variable shows START TRANSACTION READ ONLY, so this tries a locking read. */
    private static boolean isReadOnly(Connection db) throws SQLException {
        String probe = "SELECT mark FROM palisade_marks WHERE FALSE FOR UPDATE";
        return tryExecute(db, probe, READ_ONLY_TRANSACTION, OPTION_PREVENTS_STATEMENT, ACCESS_DENIED) == READ_ONLY_TRANSACTION;
    }

    /** Returns 0 on success, or the error's number if it is an expected one. */
    private static int tryExecute(Connection db, String sql, Integer... expected) throws SQLException {
        try {
            execute(db, sql);
            return 0;
        } catch (SQLException error) {
            if (!List.of(expected).contains(error.getErrorCode())) {
                throw error;
            }
            return error.getErrorCode();
        }
    }
}
