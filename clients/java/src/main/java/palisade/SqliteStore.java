package palisade;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLFeatureNotSupportedException;
import java.sql.Statement;
import java.util.List;

/** Inserts into the view of sqlite.sql. SQLite has one writer at a time, so all kinds of checks are the same. */
final class SqliteStore extends Store {
    /** The values of PRAGMA synchronous. */
    private static final int FULL = 2;
    private static final int EXTRA = 3;

    SqliteStore() {
        super(Dialect.SQLITE);
    }

    @Override
    boolean check(Connection db, Home home, Check check, Grant grant) throws SQLException {
        boolean canSkip = check == Check.SHARE_UNLESS_READ_ONLY || check == Check.CLAIM_INSIDE;
        if (canSkip && "1".equals(queryText(db, "PRAGMA query_only"))) {
            return false;
        }
        // This takes the write lock. It must come first: SQLite doesn't wait for that lock after a read.
        execute(db, "UPDATE palisade_marks SET mark = mark WHERE FALSE");
        // The wrapper has claimed, so its later checks don't change the mark.
        if (check != Check.SHARE_UNLESS_READ_ONLY) {
            requireDurable(db, check);
        }
        execute(db, "INSERT INTO palisade_admit (cluster, lock, slot, token) VALUES " + grant.arguments(quote(grant.lock())));
        return true;
    }

    @Override
    void requireTransaction(Connection db) throws SQLException {
        if (stateOf(db) == State.IDLE) {
            throw FenceException.noTransaction();
        }
    }

    @Override
    State stateOf(Connection db) throws SQLException {
        if (!reopen(db)) {
            return State.OPEN;
        }
        if (db.getAutoCommit()) {
            execute(db, "ROLLBACK");
        }
        return State.IDLE;
    }

    @Override
    void protect(Connection db, List<String> tables, Rule rule) throws SQLException {
        throw new SQLFeatureNotSupportedException("SQLite cannot protect tables; write only through the wrapped pool", "0A000");
    }

    /** The driver doesn't notice when SQL or an error ends a transaction. Each later statement would then commit by itself. */
    @Override
    boolean reopen(Connection db) throws SQLException {
        try {
            execute(db, "BEGIN");
            return true;
        } catch (SQLException error) {
            if (messageOf(error).contains("within a transaction")) {
                return false;
            }
            throw error;
        }
    }

    @Override
    long findHigherMark(Connection db, SQLException error, Grant grant) {
        if (!messageOf(error).contains("palisade: stale token")) {
            return 0;
        }
        String key = "cluster = '" + grant.cluster() + "' AND lock = " + quote(grant.lock()) + " AND slot = " + grant.slot();
        try {
            return Long.parseLong(queryText(db, "SELECT coalesce(max(mark), 0) FROM palisade_marks WHERE mark > " + grant.token()
                    + " AND " + key));
        } catch (SQLException unreadable) {
            // The rejection proves at least this much.
            return grant.token() + 1;
        }
    }

    @Override
    boolean isMissingSql(SQLException error) {
        return messageOf(error).contains("no such table");
    }

    @Override
    void install(Connection db, String schema) throws SQLException {
        boolean exists = queryText(db, "SELECT name FROM sqlite_schema WHERE name = 'palisade_marks'") != null;
        try (Statement statement = db.createStatement()) {
            statement.executeUpdate("SAVEPOINT palisade_install");
            try {
                // Only executeUpdate runs more than the first statement of a text.
                statement.executeUpdate(exists ? readSql("sqlite_upgrade") : schema);
            } catch (SQLException error) {
                statement.executeUpdate("ROLLBACK TO palisade_install");
                throw error;
            } finally {
                statement.executeUpdate("RELEASE palisade_install");
            }
        }
    }

    private static void requireDurable(Connection db, Check check) throws SQLException {
        int synchronous = Integer.parseInt(queryText(db, "PRAGMA synchronous"));
        if (synchronous < FULL) {
            throw notDurable("PRAGMA synchronous is below FULL");
        }
        // The marks of a database in memory live exactly as long as its data.
        if (queryText(db, "SELECT file FROM pragma_database_list WHERE name = 'main'").isEmpty()) {
            return;
        }
        String mode = queryText(db, "PRAGMA journal_mode");
        if (mode.equals("off") || mode.equals("memory")) {
            throw notDurable("PRAGMA journal_mode is " + mode);
        }
        // In the mode DELETE, a transaction commits by deleting its journal, and only EXTRA flushes that. FULL does flush a truncated
        // journal. Until its first write, a transaction can still change the mode.
        boolean isFlushed =
                !mode.equals("delete") || synchronous >= EXTRA || queryText(db, "PRAGMA journal_mode = TRUNCATE").equals("truncate");
        // A claim inside a transaction counts only for it, and a crash could only undo both together.
        if (!isFlushed && check != Check.CLAIM_INSIDE) {
            throw notDurable("PRAGMA synchronous is not EXTRA, and the transaction has already written");
        }
    }

    private static FenceException notDurable(String setting) {
        return FenceException.undecided(setting + ", so a crash could lose the high-water mark", null);
    }

    private static String quote(String text) {
        return "'" + text.replace("'", "''") + "'";
    }
}
