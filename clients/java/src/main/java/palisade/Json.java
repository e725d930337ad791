package palisade;

import java.util.List;
import java.util.Map;
import java.util.StringJoiner;

/** A JSON object. Its methods throw {@link IllegalArgumentException} if a field has the wrong type. */
record Json(Map<?, ?> fields) {
    static Json parse(String text) {
        return cast(JsonParser.parse(text), Json.class, "the document");
    }

    /** Writes maps, lists, strings, numbers, booleans and null. */
    static String write(Object value) {
        if (value instanceof Map<?, ?> map) {
            var members = new StringJoiner(",", "{", "}");
            map.forEach((name, member) -> members.add(write(name) + ":" + write(member)));
            return members.toString();
        }
        if (value instanceof List<?> list) {
            var items = new StringJoiner(",", "[", "]");
            list.forEach(item -> items.add(write(item)));
            return items.toString();
        }
        return value instanceof String text ? quote(text) : String.valueOf(value);
    }

    boolean has(String name) {
        return fields.get(name) != null;
    }

    long number(String name) {
        return cast(fields.get(name), Long.class, name);
    }

    /** Returns an empty string if the field is missing. */
    String text(String name) {
        return has(name) ? cast(fields.get(name), String.class, name) : "";
    }

    Json object(String name) {
        return cast(fields.get(name), Json.class, name);
    }

    /** Returns an empty list if the field is missing. */
    <T> List<T> list(String name, Class<T> type) {
        if (!has(name)) {
            return List.of();
        }
        List<?> items = cast(fields.get(name), List.class, name);
        return items.stream().map(item -> cast(item, type, name)).toList();
    }

    /** See {@link Endpoint#equals} for why this isn't generated. */
    @Override
    public boolean equals(Object object) {
        return object instanceof Json other && fields.equals(other.fields);
    }

    @Override
    public int hashCode() {
        return fields.hashCode();
    }

    private static <T> T cast(Object value, Class<T> type, String name) {
        if (!type.isInstance(value)) {
            throw new IllegalArgumentException(name + " is missing or has the wrong type");
        }
        return type.cast(value);
    }

    /** Returns whether a text is printable ASCII that needs no escapes, as a sequencer is. */
    static boolean isPlainAscii(String text) {
        for (int index = 0; index < text.length(); index++) {
            char c = text.charAt(index);
            if (c < ' ' || c > '~' || c == '"' || c == '\\') {
                return false;
            }
        }
        return true;
    }

    private static String quote(String text) {
        if (isPlainAscii(text)) {
            return '"' + text + '"';
        }
        var quoted = new StringBuilder("\"");
        for (int index = 0; index < text.length(); index = text.offsetByCodePoints(index, 1)) {
            int c = text.codePointAt(index);
            if (c == '"' || c == '\\') {
                quoted.append('\\').appendCodePoint(c);
            } else if (c < ' ' || Character.getType(c) == Character.SURROGATE) {
                // UTF-8 would turn half of a surrogate pair into "?", so two different names would mean the same lock.
                quoted.append(String.format("\\u%04x", c));
            } else {
                quoted.appendCodePoint(c);
            }
        }
        return quoted.append('"').toString();
    }
}
