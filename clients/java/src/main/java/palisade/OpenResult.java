package palisade;

import java.sql.SQLException;
import java.sql.Statement;

/** Remembers the result or the COPY that may still occupy a connection, and so delays the commit of a lone statement. */
final class OpenResult {
    /** The statement that ran last, or null. */
    private Statement latest;
    /** A CopyOperation of pgJDBC, or null. */
    private Object copy;

    Object execute(Statement statement, Gate.Action action) throws SQLException {
        latest = statement;
        return action.run();
    }

    Object startCopy(Gate.Action action) throws SQLException {
        copy = action.run();
        return copy;
    }

    /** During a COPY, pgJDBC would make each other statement wait forever. */
    boolean isCopying() throws SQLException {
        if (copy != null && !(Boolean) Proxies.call(copy, "isActive")) {
            copy = null;
        }
        return copy != null;
    }

    /** Recognizes the messages of SQLite after RETURNING, and of MySQL's own driver. */
    static boolean hasCaused(SQLException error) {
        String message = Store.messageOf(error);
        return message.contains("SQL statements in progress") || message.contains("Streaming result set");
    }

    void cancelCopy() throws SQLException {
        if (isCopying()) {
            Proxies.call(copy, "cancelCopy");
        }
    }

    void close() throws SQLException {
        cancelCopy();
        if (latest != null) {
            latest.close();
        }
    }
}
