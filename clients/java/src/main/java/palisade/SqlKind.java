package palisade;

import java.util.List;
import java.util.Locale;

/** What a text of SQL does to its transaction. clients/statement-rules.txt has the rules of all clients. */
enum SqlKind {
    /** It may read or write, so it needs a check. */
    WORK,
    /** It needs no check, and may have to come before the first query of its transaction. */
    SETTING,
    /** It changes no rows, and may be unable to run in a transaction. */
    MAINTENANCE,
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

    /** Settings of the server decide whether a backslash escapes a quote, so the text must be safe with each of them. */
    static SqlKind of(String text, Dialect dialect) {
        String start = text.substring(0, Math.min(7, text.length())).toUpperCase(Locale.ROOT);
        if (SqlRule.hasTrait("ordinary", start, dialect) && !text.contains(";") && !text.contains("/*")) {
            return WORK;
        }
        SqlKind kind = ofAll(SqlLexer.outlines(text, dialect, ""), dialect);
        if (dialect == Dialect.SQLITE || text.indexOf('\\') < 0) {
            return kind;
        }
        for (String quotes : dialect == Dialect.MYSQL ? List.of("'", "'\"") : List.of("'")) {
            SqlKind other = ofAll(SqlLexer.outlines(text, dialect, quotes), dialect);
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

    private static SqlKind ofAll(List<String> outlines, Dialect dialect) {
        List<SqlKind> kinds = outlines.stream().map(outline -> ofOne(outline, dialect)).toList();
        if (kinds.size() == 1) {
            return kinds.get(0);
        }
        if (!List.of(WORK, SETTING, MAINTENANCE).containsAll(kinds)
                || outlines.stream().anyMatch(outline -> SqlRule.hasTrait("alone", outline, dialect))) {
            return REFUSED;
        }
        return kinds.stream().allMatch(SETTING::equals) ? SETTING : WORK;
    }

    private static SqlKind ofOne(String outline, Dialect dialect) {
        boolean commits = outline.startsWith("COMMIT ") || outline.startsWith("END ");
        String name = SqlRule.kindOf(outline, dialect);
        return switch (name) {
            case "end" -> commits ? COMMIT : ROLLBACK;
            case "chain" -> commits ? COMMIT_AND_CHAIN : ROLLBACK_AND_CHAIN;
            default -> valueOf(name.toUpperCase(Locale.ROOT));
        };
    }
}
