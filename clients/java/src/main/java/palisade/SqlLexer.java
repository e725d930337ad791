package palisade;

import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** Splits a text into the outlines of its statements, which clients/statement-rules.txt describes. */
final class SqlLexer {
    /** Stands for a comment that MySQL or MariaDB runs. */
    private static final String EXECUTABLE_COMMENT = "/*!";
    private static final Pattern QUOTED_WORD = Pattern.compile("[^$](\\w{1,32})['\"`\\]]");
    private static final Pattern DOLLAR_QUOTE = Pattern.compile("\\$(?:[A-Za-z_\\P{ASCII}][\\w\\P{ASCII}]*+)?\\$");

    private final String text;
    private final Dialect dialect;
    /** The quotes inside which a backslash escapes the next character. */
    private final String escapingQuotes;
    private int position;
    /** The last token is PostgreSQL's prefix E, or a string with it. A string that follows also has escapes. */
    private boolean isInEscapeString;

    private SqlLexer(String text, Dialect dialect, String escapingQuotes) {
        this.text = text;
        this.dialect = dialect;
        this.escapingQuotes = escapingQuotes;
    }

    /** Leaves out empty statements. */
    static List<String> outlines(String text, Dialect dialect, String escapingQuotes) {
        var outlines = new ArrayList<String>();
        boolean isInBody = false;
        for (String outline : new SqlLexer(text, dialect, escapingQuotes).tokens().split("; ")) {
            if (isInBody && outline.equals("END ")) {
                isInBody = false;
            } else if (!outline.isEmpty()) {
                isInBody |= SqlRule.hasTrait("body", outline, dialect);
                outlines.add(outline);
            }
        }
        return outlines;
    }

    /** Returns all tokens, with a space after each. */
    private String tokens() {
        var tokens = new StringBuilder();
        while (position < text.length()) {
            String token = next();
            if (!token.isEmpty()) {
                tokens.append(token).append(' ');
            }
        }
        return tokens.toString();
    }

    /** Returns an empty text for a space or a comment. */
    private String next() {
        int start = position;
        char first = text.charAt(start);
        if (dialect == Dialect.MYSQL && (isAt("/*!") || isAt("/*M!"))) {
            position = text.length();
            return EXECUTABLE_COMMENT;
        }
        // SQLite treats a byte order mark as a space.
        if (first <= ' ' || first == '\uFEFF' && dialect == Dialect.SQLITE) {
            position++;
            return "";
        }
        if (skipComment()) {
            return "";
        }
        if (skipQuoted(first)) {
            isInEscapeString &= first == '\'';
            Matcher word = QUOTED_WORD.matcher(text).region(start, position);
            return word.matches() ? "'" + word.group(1).toUpperCase(Locale.ROOT) : "'";
        }
        skipWordOrSign(first);
        String token = text.substring(start, position).toUpperCase(Locale.ROOT);
        isInEscapeString = dialect == Dialect.POSTGRES && token.equals("E") && isAt("'");
        return token;
    }

    private void skipWordOrSign(char first) {
        position++;
        // In PostgreSQL, a dollar quote can follow a number directly.
        boolean startsWord = isWordPart(first) && first != '$' && (first < '0' || first > '9');
        while (startsWord && position < text.length() && isWordPart(text.charAt(position))) {
            position++;
        }
    }

    private boolean skipComment() {
        if (isAt("/*")) {
            skipBlockComment();
            return true;
        }
        // In MySQL, 1--1 is a subtraction.
        boolean hasSpace = position + 2 >= text.length() || text.charAt(position + 2) <= ' ' || text.charAt(position + 2) == '\u007F';
        if (!(dialect == Dialect.MYSQL ? isAt("#") || isAt("--") && hasSpace : isAt("--"))) {
            return false;
        }
        while (position < text.length() && !isAt("\n") && !(dialect == Dialect.POSTGRES && isAt("\r"))) {
            position++;
        }
        return true;
    }

    private void skipBlockComment() {
        int depth = 1;
        position += 2;
        while (depth > 0 && position < text.length()) {
            if (isAt("*/")) {
                depth--;
                position++;
            } else if (dialect == Dialect.POSTGRES && isAt("/*")) {
                depth++;
                position++;
            }
            position++;
        }
    }

    private boolean skipQuoted(char first) {
        if (first == '\'' || first == '"' || first == '`' && dialect != Dialect.POSTGRES) {
            skipTo(String.valueOf(first), 1, escapingQuotes.indexOf(first) >= 0 || isInEscapeString && first == '\'');
            return true;
        }
        if (first == '[' && dialect == Dialect.SQLITE) {
            skipTo("]", 1, false);
            return true;
        }
        if (first != '$' || dialect != Dialect.POSTGRES) {
            return false;
        }
        Matcher tag = DOLLAR_QUOTE.matcher(text).region(position, text.length());
        boolean isQuote = tag.lookingAt();
        if (isQuote) {
            skipTo(tag.group(), tag.group().length(), false);
        }
        return isQuote;
    }

    /** A doubled quote needs no rule: it ends one token and starts the next. */
    private void skipTo(String closing, int openingLength, boolean hasEscapes) {
        position += openingLength;
        while (position < text.length() && !isAt(closing)) {
            position += hasEscapes && isAt("\\") ? 2 : 1;
        }
        position = Math.min(position + closing.length(), text.length());
    }

    private boolean isAt(String prefix) {
        return text.startsWith(prefix, position);
    }

    private static boolean isWordPart(char c) {
        return c > 127 || c == '_' || c == '$' || Character.isLetterOrDigit(c);
    }
}
