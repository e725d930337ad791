package palisade;

import java.lang.System.Logger.Level;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;

/** Calls the procedures of mysql.sql. They roll the transaction back when they fail. */
final class MysqlStore extends Store {
    private static final int NO_TABLE = 1146;
    private static final int NO_PROCEDURE = 1305;
    private static final int NO_SAVEPOINT = 1305;

    private final AtomicBoolean hasLookedForGaps = new AtomicBoolean();

    MysqlStore() {
        super(Dialect.MYSQL);
    }

    @Override
    boolean check(Connection db, Home home, Check check, Grant grant) throws SQLException {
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
}
