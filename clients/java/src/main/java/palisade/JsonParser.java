package palisade;

import java.util.ArrayList;
import java.util.HexFormat;
import java.util.LinkedHashMap;

/** Parses JSON, which the JDK can't do. Errors never quote the text, because it can contain an access token. */
final class JsonParser {
    /** Keeps a hostile document from overflowing the stack. */
    private static final int DEPTH_MAX = 32;

    private final String text;
    private int position;

    private JsonParser(String text) {
        this.text = text;
    }

    /** Returns a {@link Json}, List, String, Long, Double, Boolean or null. */
    static Object parse(String text) {
        var parser = new JsonParser(text);
        try {
            Object value = parser.readValue(0);
            parser.skipSpace();
            parser.require(parser.position == text.length());
            return value;
        } catch (IndexOutOfBoundsException | NumberFormatException error) {
            throw parser.invalid();
        }
    }

    private Object readValue(int depth) {
        require(depth < DEPTH_MAX);
        if (skip('{')) {
            var fields = new LinkedHashMap<String, Object>();
            while (!skip('}')) {
                require((fields.isEmpty() || skip(',')) && skip('"'));
                String name = readString();
                require(skip(':'));
                fields.put(name, readValue(depth + 1));
            }
            return new Json(fields);
        }
        if (skip('[')) {
            var items = new ArrayList<Object>();
            while (!skip(']')) {
                require(items.isEmpty() || skip(','));
                items.add(readValue(depth + 1));
            }
            return items;
        }
        return skip('"') ? readString() : readWord();
    }

    private Object readWord() {
        int start = position;
        while (position < text.length() && ",]} \t\r\n".indexOf(text.charAt(position)) < 0) {
            position++;
        }
        String word = text.substring(start, position);
        return switch (word) {
            case "null" -> null;
            case "true", "false" -> Boolean.valueOf(word);
            default -> parseNumber(word);
        };
    }

    private static Number parseNumber(String word) {
        try {
            return Long.valueOf(word);
        } catch (NumberFormatException notAnInteger) {
            return Double.valueOf(word);
        }
    }

    /** Reads a string whose opening quote was already skipped. */
    private String readString() {
        int end = position;
        while (text.charAt(end) != '"' && text.charAt(end) != '\\') {
            end++;
        }
        String plain = text.substring(position, end);
        position = end;
        if (text.charAt(end) == '"') {
            position++;
            return plain;
        }
        var string = new StringBuilder(plain);
        for (char c = text.charAt(position++); c != '"'; c = text.charAt(position++)) {
            string.append(c == '\\' ? readEscape() : c);
        }
        return string.toString();
    }

    private char readEscape() {
        char c = text.charAt(position++);
        return switch (c) {
            case '"', '\\', '/' -> c;
            case 'b' -> '\b';
            case 'f' -> '\f';
            case 'n' -> '\n';
            case 'r' -> '\r';
            case 't' -> '\t';
            case 'u' -> {
                position += 4;
                yield (char) HexFormat.fromHexDigits(text, position - 4, position);
            }
            default -> throw invalid();
        };
    }

    /** Skips white space, and then the character if it comes next. Returns whether it did. */
    private boolean skip(char expected) {
        skipSpace();
        if (text.charAt(position) != expected) {
            return false;
        }
        position++;
        return true;
    }

    private void skipSpace() {
        while (position < text.length() && Character.isWhitespace(text.charAt(position))) {
            position++;
        }
    }

    private void require(boolean isValid) {
        if (!isValid) {
            throw invalid();
        }
    }

    private IllegalArgumentException invalid() {
        return new IllegalArgumentException("the JSON is invalid at character " + position);
    }
}
