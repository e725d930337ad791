package palisade;

import java.nio.charset.StandardCharsets;
import java.util.Locale;

/** Prints the kind of each text of the input. Zero bytes separate the texts. */
public class Classify {
    public static void main(String[] arguments) throws Exception {
        Dialect dialect = Dialect.valueOf(arguments[0].toUpperCase(Locale.ROOT));
        for (String text : new String(System.in.readAllBytes(), StandardCharsets.UTF_8).split("\0", -1)) {
            String kind = SqlKind.of(text, dialect).name().toLowerCase(Locale.ROOT);
            System.out.println(kind.replaceAll(".*_chain", "chain").replaceAll("commit|rollback", "end"));
        }
    }
}
