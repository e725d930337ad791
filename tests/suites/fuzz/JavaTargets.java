package palisade;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.net.ProtocolException;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/** The fuzz targets for the parsers of the Java client. Each returns whether its input is accepted, and throws on a violation. */
final class JavaTargets {
    static final List<String> DOCUMENTS = List.of(
            "{\"granted\":[{\"number\":1,\"token\":9007199254740991,\"sequencer\":\"a.b.c\"}],\"safe_ms\":-1.5e3,\"queued\":[]}",
            "{\"title\":\"LOCK_HELD\",\"detail\":\"\\\"ü\\\" is held\\n\\ud83d\\udd12\",\"advice\":null,\"holders\":[true, {}]}",
            " {\"title\" : \"NO_LEADER\", \"detail\": \"\\b\\f\\r\\t\\/\\\\\", \"advice\": \"wait\", \"lock\": false}\n");
    static final List<String> RESPONSES = DOCUMENTS.stream().flatMap(body -> Stream.of(sized(body), chunked(body))).toList();

    private static final Pattern STRING = Pattern.compile("\"(?:[^\"\\\\\\x00-\\x1f]++|\\\\[\"\\\\/bfnrt]|\\\\u\\p{XDigit}{4})*+\"");
    private static final Pattern WORD = Pattern.compile("null|true|false|-?(?:0|[1-9]\\d*+)(?:\\.\\d++)?(?:[eE][+-]?\\d++)?");
    private static final Pattern INNERMOST = Pattern.compile("\\[(?:[\"0](?:,[\"0])*+)?]|\\{(?:\":[\"0](?:,\":[\"0])*+)?}");
    /** The client must accept at least this many levels of objects and lists. */
    private static final int DEPTH = 31;

    private JavaTargets() {}

    static boolean http(byte[] data) {
        var input = new ByteArrayInputStream(data);
        HttpMessage message = read(input);
        if (message == null) {
            return false;
        }
        int length = data.length - input.available();
        if (!message.keepsConnection() && endsWithItsConnection(message, Arrays.copyOf(data, length))) {
            return true;
        }
        require(read(new ByteArrayInputStream(data, 0, length - 1)) == null, "a response without its last byte is accepted");
        byte[] followed = Arrays.copyOf(Arrays.copyOf(data, length), length + 4);
        input = new ByteArrayInputStream(followed);
        require(message.equals(read(input)) && input.available() == 4, "the next response is damaged");
        for (String encoded : List.of(sized(message.body()), chunked(message.body()))) {
            HttpMessage again = read(new ByteArrayInputStream(encoded.getBytes(UTF_8)));
            require(again != null && again.body().equals(message.body()), "the body changes when it is sent again");
        }
        return true;
    }

    /** Without a length, each further byte belongs to the body. */
    private static boolean endsWithItsConnection(HttpMessage message, byte[] data) {
        HttpMessage longer = read(new ByteArrayInputStream(Arrays.copyOf(data, data.length + 1)));
        return longer != null && longer.body().equals(message.body() + "\0");
    }

    static boolean json(byte[] data) {
        String text = new String(data, UTF_8);
        for (int status : new int[] {200, 409, 503}) {
            checkResponse(status, text);
        }
        Object value;
        try {
            value = plain(JsonParser.parse(text));
        } catch (IllegalArgumentException error) {
            require(!isJson(text), "valid JSON is refused");
            require(error.getMessage().matches("the JSON is invalid at character \\d+"), "the error can show an access token");
            return false;
        }
        String written = new String(Json.write(value).getBytes(UTF_8), UTF_8);
        require(Objects.equals(plain(JsonParser.parse(written)), value), "writing and reading changes the value");
        return true;
    }

    /** Callers use these methods without a `catch`, so they must not throw for a response that was accepted. */
    private static void checkResponse(int status, String text) {
        try {
            Response response = Response.parse(Moment.now(), status, text);
            require(response.kind() != Response.Kind.DONE || status == 200, "an error counts as a success");
            if (response.kind() != Response.Kind.DONE) {
                require(response.describeError().contains(response.error().name()), "the description lacks the name");
            }
        } catch (ProtocolException foreign) {
            // The client tries the next node.
        }
    }

    /** Returns null if the client refuses the response. Other exceptions would reach the application. */
    private static HttpMessage read(ByteArrayInputStream input) {
        try {
            return HttpMessage.read(input);
        } catch (IOException refused) {
            return null;
        }
    }

    /** Checks the grammar of RFC 8259 without the client's parser. It shortens each string to {@code "} and each other value to 0. */
    private static boolean isJson(String text) {
        if (STRING.matcher(text).replaceAll("").contains("\"")) {
            return false;
        }
        String shape = WORD.matcher(STRING.matcher(text).replaceAll("\"")).replaceAll("0").replaceAll("[ \t\r\n]", "");
        for (int level = 0; level < DEPTH; level++) {
            shape = INNERMOST.matcher(shape).replaceAll("0");
        }
        return shape.equals("0") || shape.equals("\"");
    }

    /** Replaces each {@link Json} by its map, which {@link Json#write} expects. */
    private static Object plain(Object value) {
        if (value instanceof Json object) {
            Map<Object, Object> fields = new LinkedHashMap<>();
            object.fields().forEach((name, field) -> fields.put(name, plain(field)));
            return fields;
        }
        return value instanceof List<?> items ? items.stream().map(JavaTargets::plain).toList() : value;
    }

    private static String sized(String body) {
        return "HTTP/1.1 200 OK\r\nContent-Length: " + body.getBytes(UTF_8).length + "\r\n\r\n" + body;
    }

    private static String chunked(String body) {
        String chunk = Integer.toHexString(body.getBytes(UTF_8).length) + ";a=b\r\n" + body + "\r\n";
        return "HTTP/1.1 409 Conflict\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n"
                + (body.isEmpty() ? "" : chunk) + "0\r\nA: b\r\n\r\n";
    }

    private static void require(boolean isTrue, String violation) {
        if (!isTrue) {
            throw new AssertionError(violation);
        }
    }
}
