package palisade;

import java.util.Arrays;
import java.util.regex.Pattern;

/** One line of clients/statement-rules.txt. */
record SqlRule(String stores, String name, Pattern pattern) {
    SqlRule(String stores, String name, String pattern) {
        this(stores, name, Pattern.compile(pattern, Pattern.DOTALL | Pattern.UNIX_LINES));
    }

    static String kindOf(String outline, Dialect dialect) {
        return Arrays.stream(SqlRules.ALL).filter(rule -> rule.fits(outline, dialect)).findFirst().orElseThrow().name;
    }

    static boolean hasTrait(String trait, String outline, Dialect dialect) {
        return Arrays.stream(SqlRules.ALL).anyMatch(rule -> rule.name.equals(trait) && rule.fits(outline, dialect));
    }

    private boolean fits(String outline, Dialect dialect) {
        return stores.contains(dialect.label) && pattern.matcher(outline).lookingAt();
    }
}
