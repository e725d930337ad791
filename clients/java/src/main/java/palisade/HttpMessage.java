package palisade;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.io.InputStream;
import java.net.ProtocolException;
import java.util.HashMap;
import java.util.Locale;
import java.util.Map;
import java.util.regex.Pattern;
import javax.net.ssl.SSLException;

/** An HTTP/1.1 response and its parser. All sizes have limits, because a server at a wrong endpoint can send anything. */
record HttpMessage(int status, String body, boolean keepsConnection) {
    /** Fits the largest response, the description of a lock: a few MiB, which escaping for JSON can multiply. */
    private static final int BODY_BYTES_MAX = 16 << 20;
    private static final int LINE_BYTES_MAX = 8 << 10;
    private static final int HEADERS_MAX = 100;
    /** The first byte of a TLS alert, which a node with TLS sends in response to plain HTTP. */
    private static final int TLS_ALERT = 0x15;
    private static final Pattern STATUS_LINE = Pattern.compile("HTTP/1\\.[01] (\\d{3}).*");

    static HttpMessage read(InputStream input) throws IOException {
        var statusLine = STATUS_LINE.matcher(readLine(input));
        if (!statusLine.matches()) {
            throw new ProtocolException("the response is not HTTP/1.1");
        }
        Map<String, String> headers = readHeaders(input);
        var body = new ByteArrayOutputStream();
        if ("chunked".equals(headers.get("transfer-encoding"))) {
            while (copy(input, body, parseLength(readLine(input).split(";", 2)[0], 16)) > 0) {
                readLine(input);
            }
            readHeaders(input); // Skips the trailers after the last chunk.
        } else {
            copy(input, body, parseLength(headers.get("content-length"), 10));
        }
        int status = Integer.parseInt(statusLine.group(1));
        return new HttpMessage(status, body.toString(UTF_8), !"close".equals(headers.get("connection")));
    }

    private static Map<String, String> readHeaders(InputStream input) throws IOException {
        var headers = new HashMap<String, String>();
        for (int count = 0; count <= HEADERS_MAX; count++) {
            String line = readLine(input).toLowerCase(Locale.ROOT);
            if (line.isEmpty()) {
                return headers;
            }
            String[] parts = line.split(":", 2);
            headers.put(parts[0], parts[parts.length - 1].strip());
        }
        throw new ProtocolException("the response has more than " + HEADERS_MAX + " headers");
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
        return line.toString().strip();
    }

    private static int parseLength(String text, int radix) throws ProtocolException {
        try {
            return Integer.parseInt(text, radix);
        } catch (NumberFormatException error) {
            throw new ProtocolException("the response has no valid length");
        }
    }

    private static int copy(InputStream input, ByteArrayOutputStream body, int length) throws IOException {
        if (length < 0 || length > BODY_BYTES_MAX - body.size()) {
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
