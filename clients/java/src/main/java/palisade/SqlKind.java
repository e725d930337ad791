package palisade;

import java.util.List;
import java.util.Set;

/** What a text of SQL does to its transaction. clients/statements.json has the cases that all clients agree on. */
enum SqlKind {
    /** It may read or write, so it needs a check. */
    WORK,
    /** It needs no check, and may have to come before the first query of its transaction. */
    SETTING,
    BEGIN,
    COMMIT,
    ROLLBACK,
    COMMIT_AND_CHAIN,
    ROLLBACK_AND_CHAIN,
    /** It sets or releases a savepoint. */
    SAVEPOINT,
    /** It rolls back to a savepoint, which can undo the check. */
    UNDO,
    /** It could write after the checked transaction has ended. */
    REFUSED;

    /** Most other statements of MySQL commit implicitly, or can run statements that do. */
    private static final Set<String> MYSQL_WORK =
            Set.of("SELECT", "INSERT", "UPDATE", "DELETE", "REPLACE", "WITH", "VALUES", "TABLE", "DO", "EXPLAIN", "DESCRIBE", "DESC", "(");
    /** These change only the connection, and some have no effect inside a transaction. */
    private static final Set<String> SQLITE_SETTINGS = Set.of("FOREIGN_KEYS", "BUSY_TIMEOUT", "SYNCHRONOUS", "CACHE_SIZE", "TEMP_STORE",
            "MMAP_SIZE", "QUERY_ONLY", "RECURSIVE_TRIGGERS", "DEFER_FOREIGN_KEYS", "CASE_SENSITIVE_LIKE", "FULLFSYNC");

    /** Settings of the server decide whether a backslash escapes a quote, so the text must be safe with each of them. */
    static SqlKind of(String text, Dialect dialect) {
        SqlKind kind = ofAll(SqlLexer.split(text, dialect, ""), dialect);
        if (dialect == Dialect.SQLITE || text.indexOf('\\') < 0) {
            return kind;
        }
        for (String quotes : dialect == Dialect.MYSQL ? List.of("'", "'\"") : List.of("'")) {
            SqlKind other = ofAll(SqlLexer.split(text, dialect, quotes), dialect);
            if (other != kind) {
                kind = kind.isPlain() && other.isPlain() ? WORK : REFUSED;
            }
        }
        return kind;
    }

    /** Returns whether the statement leaves its transaction and the savepoints as they are. */
    boolean isPlain() {
        return this == WORK || this == SETTING;
    }

    private static SqlKind ofAll(List<List<String>> statements, Dialect dialect) {
        if (statements.size() <= 1) {
            return statements.isEmpty() ? SETTING : ofOne(statements.get(0), dialect);
        }
        boolean isSafe = statements.stream().allMatch(tokens -> ofOne(tokens, dialect).isPlain() && !mayEndReadOnly(tokens));
        return isSafe ? WORK : REFUSED;
    }

    /** A read-only transaction has no check, so the rest of the text would write without one. */
    private static boolean mayEndReadOnly(List<String> tokens) {
        return Set.of("PRAGMA", "SET", "RESET").contains(tokens.get(0))
                && (mentions(tokens, "QUERY_ONLY") || mentions(tokens, "TRANSACTION_READ_ONLY"));
    }

    private static SqlKind ofOne(List<String> tokens, Dialect dialect) {
        if (tokens.contains(SqlLexer.EXECUTABLE_COMMENT)) {
            return REFUSED;
        }
        String second = at(tokens, 1);
        boolean isMysql = dialect == Dialect.MYSQL;
        return switch (tokens.get(0)) {
            case "BEGIN" -> !isMysql || tokens.size() == 1 || tokens.equals(List.of("BEGIN", "WORK")) ? BEGIN : REFUSED;
            case "START" -> second.equals("TRANSACTION") ? BEGIN : REFUSED;
            case "COMMIT" -> ofEnd(tokens, COMMIT, COMMIT_AND_CHAIN);
            case "END" -> isMysql ? REFUSED : ofEnd(tokens, COMMIT, COMMIT_AND_CHAIN);
            case "ROLLBACK" -> tokens.contains("TO") ? UNDO : ofEnd(tokens, ROLLBACK, ROLLBACK_AND_CHAIN);
            case "ABORT" -> isMysql ? REFUSED : ofEnd(tokens, ROLLBACK, ROLLBACK_AND_CHAIN);
            case "SAVEPOINT", "RELEASE" -> SAVEPOINT;
            // The driver replaces an escape of JDBC. Only that of a call is sure to become work.
            case "{" -> dialect == Dialect.POSTGRES && (second.equals("CALL") || second.equals("?")) ? WORK : REFUSED;
            default -> switch (dialect) {
                case POSTGRES -> ofPostgres(tokens.get(0), second);
                case MYSQL -> ofMysql(tokens);
                case SQLITE -> ofSqlite(tokens.get(0), second);
            };
        };
    }

    private static SqlKind ofEnd(List<String> tokens, SqlKind plain, SqlKind chained) {
        if (tokens.contains("PREPARED")) {
            return REFUSED;
        }
        int chain = tokens.indexOf("CHAIN");
        return chain > 0 && tokens.get(chain - 1).equals("AND") ? chained : plain;
    }

    private static SqlKind ofPostgres(String first, String second) {
        return switch (first) {
            case "SET", "SHOW", "RESET" -> SETTING;
            case "PREPARE" -> second.equals("TRANSACTION") ? REFUSED : WORK;
            default -> WORK;
        };
    }

    private static SqlKind ofMysql(List<String> tokens) {
        String second = at(tokens, 1);
        // An expression with parentheses can call a function that writes.
        SqlKind setting = tokens.contains("(") ? WORK : SETTING;
        return switch (tokens.get(0)) {
            case "SHOW" -> setting;
            case "SET" -> Set.of("STATEMENT", "DEFAULT", "RESOURCE").contains(second) || tokens.contains("PASSWORD")
                    || mentions(tokens, "AUTOCOMMIT") ? REFUSED : setting;
            case "LOAD" -> second.equals("DATA") || second.equals("XML") ? WORK : REFUSED;
            case "CREATE", "DROP" -> second.equals("TEMPORARY") && at(tokens, 2).equals("TABLE") ? WORK : REFUSED;
            default -> MYSQL_WORK.contains(tokens.get(0)) ? WORK : REFUSED;
        };
    }

    private static SqlKind ofSqlite(String first, String second) {
        return switch (first) {
            case "PRAGMA" -> SQLITE_SETTINGS.contains(second) ? SETTING : WORK;
            // This is a command of sqlite-jdbc, which replaces the whole database.
            case "RESTORE" -> REFUSED;
            default -> WORK;
        };
    }

    private static boolean mentions(List<String> tokens, String name) {
        return tokens.stream().anyMatch(token -> token.contains(name));
    }

    private static String at(List<String> tokens, int index) {
        return index < tokens.size() ? tokens.get(index) : "";
    }
}
