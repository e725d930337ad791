package palisade;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.io.InputStream;
import java.net.ProtocolException;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.regex.Pattern;
import javax.net.ssl.SSLException;

/** An HTTP/1.1 response and its parser. All sizes have limits, because a server at a wrong endpoint can send anything. */
record HttpMessage(int status, String body, boolean keepsConnection, long tokenBase) {
    /** Fits the largest response, the description of a lock: a few MiB, which escaping for JSON can multiply. */
    private static final int BODY_BYTES_MAX = 16 << 20;
    private static final int LINE_BYTES_MAX = 8 << 10;
    private static final int HEADERS_MAX = 100;
    private static final int INTERIM_RESPONSES_MAX = 16;
    /** The first byte of a TLS alert, which a node with TLS sends in response to plain HTTP. */
    private static final int TLS_ALERT = 0x15;
    private static final Pattern STATUS_LINE = Pattern.compile("HTTP/1\\.([01]) (\\d{3}).*");

    /** Creates a response without the header Palisade-Token-Base. */
    HttpMessage(int status, String body, boolean keepsConnection) {
        this(status, body, keepsConnection, 0);
    }

    /** Reads the final response. RFC 9112, section 6.3, says where it ends. */
    static HttpMessage read(InputStream input) throws IOException {
        for (int count = 0; count <= INTERIM_RESPONSES_MAX; count++) {
            var statusLine = STATUS_LINE.matcher(readLine(input));
            if (!statusLine.matches() || statusLine.group(2).equals("101")) {
                throw new ProtocolException("the response is not HTTP/1.1");
            }
            int status = Integer.parseInt(statusLine.group(2));
            try {
                Map<String, String> headers = readHeaders(input);
                if (status / 100 != 1) {
                    boolean isPersistent = statusLine.group(1).equals("1") && !split(headers.get("connection")).contains("close");
                    return readBody(input, new HttpMessage(status, "", isPersistent, tokenBaseOf(headers)), headers);
                }
            } catch (ProtocolException invalid) {
                // A ProtocolException says that no node has the request. But a failed proxy may have passed it on.
                throw status >= 500 ? new IOException("status " + status + ": " + invalid.getMessage()) : invalid;
            }
        }
        throw new ProtocolException("the server sent more than " + INTERIM_RESPONSES_MAX + " interim responses");
    }

    private static HttpMessage readBody(InputStream input, HttpMessage head, Map<String, String> headers) throws IOException {
        if (head.status == 204 || head.status == 304) {
            return head;
        }
        List<String> codings = split(headers.get("transfer-encoding"));
        List<String> lengths = split(headers.get("content-length"));
        var body = new ByteArrayOutputStream();
        boolean keepsConnection = head.keepsConnection;
        if (!codings.isEmpty() && codings.get(codings.size() - 1).equals("chunked")) {
            copyChunks(input, body);
            // A proxy on the way may have believed the length instead.
            keepsConnection &= lengths.isEmpty();
        } else if (codings.isEmpty() && !lengths.isEmpty()) {
            if (lengths.stream().distinct().count() > 1) {
                throw new ProtocolException("the response has different lengths");
            }
            copy(input, body, parseLength(lengths.get(0), 10));
        } else {
            body.writeBytes(input.readNBytes(BODY_BYTES_MAX));
            if (input.read() >= 0) {
                throw new ProtocolException("the response has more than " + BODY_BYTES_MAX + " bytes");
            }
            keepsConnection = false;
        }
        return new HttpMessage(head.status, body.toString(UTF_8), keepsConnection, head.tokenBase);
    }

    private static long tokenBaseOf(Map<String, String> headers) {
        try {
            return Long.parseLong(headers.getOrDefault("palisade-token-base", "0").strip());
        } catch (NumberFormatException notFromNode) {
            return 0;
        }
    }

    private static void copyChunks(InputStream input, ByteArrayOutputStream body) throws IOException {
        while (copy(input, body, parseLength(readLine(input).split(";", 2)[0].strip(), 16)) > 0) {
            if (!readLine(input).isEmpty()) {
                throw new ProtocolException("a chunk of the response is longer than its size");
            }
        }
        readHeaders(input); // Skips the trailers after the last chunk.
    }

    /** Joins the values of a repeated header with commas. */
    private static Map<String, String> readHeaders(InputStream input) throws IOException {
        var headers = new HashMap<String, String>();
        String name = "";
        for (int count = 0; count <= HEADERS_MAX; count++) {
            String line = readLine(input).toLowerCase(Locale.ROOT);
            if (line.isEmpty()) {
                return headers;
            }
            if (Character.isWhitespace(line.charAt(0))) {
                // An indented line continues the previous header.
                headers.merge(name, line, String::concat);
                continue;
            }
            String[] parts = line.split(":", 2);
            name = parts[0].strip();
            headers.merge(name, parts[parts.length - 1], (first, second) -> first + "," + second);
        }
        throw new ProtocolException("the response has more than " + HEADERS_MAX + " headers");
    }

    /** Returns the items of a header, or none if it is null. */
    private static List<String> split(String header) {
        return header == null ? List.of() : Arrays.stream(header.split(",", -1)).map(String::strip).toList();
    }

    private static String readLine(InputStream input) throws IOException {
        var line = new StringBuilder();
        for (int next = input.read(); next != '\n'; next = input.read()) {
            if (next < 0) {
                throw new EOFException("the node closed the connection");
            }
            if (next == TLS_ALERT && line.isEmpty()) {
                throw new SSLException("the response is a TLS alert");
            }
            if (line.length() == LINE_BYTES_MAX) {
                throw new ProtocolException("a line of the response has more than " + LINE_BYTES_MAX + " bytes");
            }
            line.append((char) next);
        }
        return line.toString().stripTrailing();
    }

    private static int parseLength(String text, int radix) throws ProtocolException {
        try {
            if (text.startsWith("+") || text.startsWith("-")) {
                throw new NumberFormatException();
            }
            return Integer.parseInt(text, radix);
        } catch (NumberFormatException error) {
            throw new ProtocolException("the response has no valid length");
        }
    }

    private static int copy(InputStream input, ByteArrayOutputStream body, int length) throws IOException {
        if (length > BODY_BYTES_MAX - body.size()) {
            throw new ProtocolException("the response must have between 0 and " + BODY_BYTES_MAX + " bytes");
        }
        byte[] bytes = input.readNBytes(length);
        if (bytes.length < length) {
            throw new EOFException("the node closed the connection");
        }
        body.writeBytes(bytes);
        return length;
    }
}
