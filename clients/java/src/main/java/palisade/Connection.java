package palisade;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Proxy;
import java.net.Socket;
import java.net.SocketTimeoutException;

/**
 * A connection to one node, for one request at a time. Other threads may only call {@link #close}.
 *
 * <p>The {@code HttpClient} of JDK 17 doesn't fit here. It can't be closed, and it can't verify a certificate against the
 * context's {@code server_name}. It also completes asynchronous calls in the common ForkJoinPool, where the application's
 * parallel streams could delay a renewal.
 */
final class Connection {
    /** Applies to the TCP connection and to each step of the TLS handshake. */
    private static final int CONNECT_MILLIS_MAX = 10_000;
    /** Replaces that limit for the TCP connection if the host has another address to try, or DNS may bring one. */
    private static final int ADDRESS_MILLIS_MAX = 1_000;

    private final Endpoint endpoint;
    /** A poll that waits has its own connection. If the process runs out of files, it can't take that of the renewals. */
    private final boolean isForPolls;
    private final Socket socket = new Socket(Proxy.NO_PROXY);
    private InputStream input;
    private OutputStream output;
    /** The access token at the time when the connection was opened, or an empty string. */
    private String token;
    private Moment lastUsed;
    /** Is set if DNS hasn't confirmed the address. With this token base in each request, any other cluster refuses it. */
    private final long expectedBase;

    Connection(Endpoint endpoint, Request request, long expectedBase) {
        this.expectedBase = expectedBase;
        this.endpoint = endpoint;
        isForPolls = request.isPoll();
    }

    boolean fits(Endpoint target, Request request) {
        return endpoint.equals(target) && isForPolls == request.isPoll();
    }

    void connect(InetAddress address, boolean isLast) throws IOException {
        socket.connect(new InetSocketAddress(address, endpoint.port()), isLast ? CONNECT_MILLIS_MAX : ADDRESS_MILLIS_MAX);
    }

    /** Prepares the connected socket for requests. */
    void start(Tls tls) throws IOException {
        socket.setTcpNoDelay(true);
        socket.setSoTimeout(CONNECT_MILLIS_MAX);
        Socket secured = tls.start(socket, endpoint);
        input = new BufferedInputStream(secured.getInputStream(), 16 << 10);
        output = secured.getOutputStream();
        token = tls.context().token();
    }

    HttpMessage post(String operation, long tokenBase, String body, long timeoutMillis) throws IOException {
        long named = tokenBase == 0 ? expectedBase : tokenBase;
        String request = "POST /v1/" + operation + " HTTP/1.1\r\n"
                + "Host: " + endpoint + "\r\n"
                + (token.isEmpty() ? "" : "Authorization: Bearer " + token + "\r\n")
                + (named == 0 ? "" : "Palisade-Token-Base: " + named + "\r\n")
                + "Content-Type: application/json\r\n"
                + "Content-Length: " + body.getBytes(UTF_8).length + "\r\n\r\n"
                + body;
        socket.setSoTimeout((int) Math.min(timeoutMillis, Integer.MAX_VALUE));
        output.write(request.getBytes(UTF_8));
        HttpMessage response = HttpMessage.read(input);
        lastUsed = Moment.now();
        return response;
    }

    /** Returns whether the node has closed this idle connection. Finding out takes 1 ms. */
    boolean isStale() {
        try {
            socket.setSoTimeout(1);
            input.read();
            return true;
        } catch (IOException error) {
            return !(error instanceof SocketTimeoutException);
        }
    }

    long idleMillis() {
        return lastUsed.millisUntil(Moment.now());
    }

    /** Closes the TCP socket directly, because closing the TLS socket can wait for a frozen node. */
    void close() {
        try {
            socket.close();
        } catch (IOException ignored) {
            // The connection is unusable either way.
        }
    }
}
