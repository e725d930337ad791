package palisade;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertThrows;

import java.io.ByteArrayInputStream;
import java.io.EOFException;
import java.io.IOException;
import java.io.InputStream;
import java.net.ProtocolException;
import java.util.List;
import java.util.Map;
import org.junit.Test;

/** Checks the parsers for JSON, HTTP responses and endpoints. */
public class ParsingTest {
    private static final String OK = "HTTP/1.1 200 OK\r\n";
    private static final String SIZED = OK + "Content-Length: 3\r\n\r\naü";
    private static final String CHUNKED = OK + "Transfer-Encoding: chunked\r\nConnection: close\r\n\r\n1\r\na\r\n1;x\r\nb\r\n0\r\n\r\n";

    @Test
    public void jsonKeepsTextsAndLargeTokens() {
        var fields = Map.of("text", "\"\\\n\0ü🔒", "token", (1L << 53) - 1, "list", List.of(true, -1.5, List.of()));
        assertEquals(fields, Json.parse(Json.write(fields)).fields());
        assertEquals("\b\f\n\r\t/", JsonParser.parse(" \"\\b\\f\\n\\r\\t\\/\" "));
    }

    @Test
    public void invalidJsonIsRefused() {
        for (String text : List.of("", "{", "{} x", "[1 2]", "[1,]", "{\"a\" 1}", "\"\\x\"", "\"\\u12", "[".repeat(100_000))) {
            assertThrows(IllegalArgumentException.class, () -> JsonParser.parse(text));
        }
    }

    @Test
    public void responsesEndAtTheirLastByte() throws IOException {
        InputStream input = stream(SIZED + CHUNKED);
        assertEquals(new HttpMessage(200, "aü", true), HttpMessage.read(input));
        assertEquals(new HttpMessage(200, "ab", false), HttpMessage.read(input));
        assertEquals(-1, input.read());
    }

    @Test
    public void bodiesEndAsRfc9112Says() throws IOException {
        String chunks = "\r\n\r\n1 ;x\r\na\r\n0\r\n\r\n";
        var cases = Map.of(
                "HTTP/1.0 502 Bad Gateway\r\nContent-Type: text/html\r\n\r\n<html>", new HttpMessage(502, "<html>", false),
                "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Hints\r\nLink: a\r\n\r\n" + SIZED, new HttpMessage(200, "aü", true),
                "HTTP/1.1 204 No Content\r\n\r\nnext", new HttpMessage(204, "", true),
                "HTTP/1.1 304 Not Modified\r\nContent-Length: 4\r\n\r\nnext", new HttpMessage(304, "", true),
                "HTTP/1.0 200 OK\r\nContent-Length: 1\r\n\r\na", new HttpMessage(200, "a", false),
                OK + "Content-Length: 1, 1\r\nConnection: x, Close\r\n\r\nab", new HttpMessage(200, "a", false),
                OK + "Transfer-Encoding: identity,\r\n Chunked" + chunks, new HttpMessage(200, "a", true),
                OK + "Content-Length: 2\r\nTransfer-Encoding: chunked" + chunks, new HttpMessage(200, "a", false),
                OK + "Content-Length: 1\r\nTransfer-Encoding: identity\r\n\r\nab", new HttpMessage(200, "ab", false));
        for (var each : cases.entrySet()) {
            assertEquals(each.getKey(), each.getValue(), HttpMessage.read(stream(each.getKey())));
        }
    }

    /** A ProtocolException would tell the client that no node has the request. */
    @Test
    public void brokenPageOfAFailedProxyIsANetworkError() {
        var error = assertThrows(IOException.class, () -> HttpMessage.read(stream("HTTP/1.1 502 Bad\r\nContent-Length: x\r\n\r\n")));
        assertEquals(IOException.class, error.getClass());
    }

    @Test
    public void everyTruncatedResponseIsAnError() {
        for (String response : List.of(SIZED, CHUNKED)) {
            for (int length = 0; length < response.length(); length++) {
                InputStream input = stream(response.substring(0, length));
                assertThrows(EOFException.class, () -> HttpMessage.read(input));
            }
        }
    }

    @Test
    public void oversizedAndForeignResponsesAreRefused() {
        var responses = List.of("SSH-2.0\r\n", "HTTP/1.1 101 Switching\r\n\r\n", OK + "x".repeat(10_000), OK + "a: b\r\n".repeat(200),
                OK + "Content-Length: 999999999\r\n\r\n", OK + "Content-Length: -1\r\n\r\n",
                OK + "Content-Length: +1\r\n\r\na", OK + "Content-Length: 1\r\nContent-Length: 2\r\n\r\nab",
                OK + "Transfer-Encoding: chunked\r\n\r\n1\r\nab\r\n0\r\n\r\n", "HTTP/1.1 100 Continue\r\n\r\n".repeat(100),
                OK + "\r\n" + "x".repeat((16 << 20) + 1));
        for (String response : responses) {
            assertThrows(ProtocolException.class, () -> HttpMessage.read(stream(response)));
        }
    }

    @Test
    public void anErrorWithOtherTypesIsForeign() {
        for (String body : List.of("{\"title\":\"A\",\"detail\":1}", "{\"title\":\"A\",\"advice\":[]}")) {
            assertThrows(ProtocolException.class, () -> Response.parse(Moment.now(), 503, body));
        }
        assertThrows(ProtocolException.class, () -> Response.parse(Moment.now(), 200, "{\"granted\":[],\"title\":1}"));
    }

    @Test
    public void endpointHasOnlyHostAndPort() {
        assertEquals(new Endpoint("::1", 7170), Endpoint.parse("[::1]:7170"));
        assertEquals(new Endpoint("node_1", 7170), Endpoint.parse(" node_1:7170"));
        for (String text : List.of("node", "https://node:7170", "node:70000", "a\r\nb:7170")) {
            assertThrows(PalisadeException.class, () -> Endpoint.parse(text));
        }
    }

    private static InputStream stream(String text) {
        return new ByteArrayInputStream(text.getBytes(UTF_8));
    }
}
