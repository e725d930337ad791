package palisade;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.io.EOFException;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ProtocolException;
import java.net.SocketException;
import java.net.SocketTimeoutException;
import java.net.UnknownHostException;
import java.util.Optional;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import javax.net.ssl.SSLException;

/**
 * Sends a request once, to one node, on an idle or a new connection. A {@link Call} can run several attempts with the same
 * request at once, each in its own thread. It cancels the remaining ones when it has a result.
 */
final class Attempt {
    /** An attempt fails if the node is silent for this time plus twice {@link Request#hedgeDelayMillis}. */
    private static final long BASE_TIMEOUT_MILLIS = 20_000;
    /** While an attempt waits for a permit to open a connection, it checks this often whether an idle one has appeared. */
    private static final long RECHECK_MILLIS = 50;

    final Endpoint endpoint;
    final Moment started = Moment.now();
    private final Nodes nodes;
    private final Request request;
    private Connection connection;
    private volatile boolean isCanceled;
    private volatile boolean mayHaveArrived;
    /** Is set after status 5xx. A proxy may have passed the request on before it gave up. */
    private boolean isFromFailedProxy;

    Attempt(Nodes nodes, Endpoint endpoint, Request request) {
        this.nodes = nodes;
        this.endpoint = endpoint;
        this.request = request;
    }

    /** Returns the node's response, or throws {@code TLS_FAILED} or {@code UNAVAILABLE}. */
    Response send() {
        try {
            while (!isCanceled) {
                Optional<Response> response = sendOnIdleConnection();
                if (response.isPresent()) {
                    return response.get();
                }
                // The permits limit concurrent TLS handshakes. A keepalive bypasses the limit, because the session could
                // expire while it waits.
                Semaphore permits = request.isRenewal() ? new Semaphore(1) : nodes.handshakePermits(endpoint);
                if (permits.tryAcquire(RECHECK_MILLIS, MILLISECONDS)) {
                    return exchange(connect(permits));
                }
            }
            throw new SocketException("the call has ended");
        } catch (InterruptedException interrupted) {
            throw Session.canceled();
        } catch (IOException error) {
            if (error instanceof ProtocolException && !isFromFailedProxy || isTlsFailure(error)) {
                // TLS failed, or the response isn't from a Palisade node. So assume that no node has the request.
                mayHaveArrived = false;
            }
            throw explain(error);
        } finally {
            cancel();
        }
    }

    /** Returns whether a node may have received the request. */
    boolean mayHaveArrived() {
        return mayHaveArrived;
    }

    synchronized void cancel() {
        isCanceled = true;
        if (connection != null) {
            connection.close();
        }
    }

    private Optional<Response> sendOnIdleConnection() {
        Connection idle = nodes.takeIdle(endpoint).orElse(null);
        if (idle == null) {
            return Optional.empty();
        }
        try {
            use(idle);
            // Writing to a connection that the node has closed seems to succeed, and sets mayHaveArrived. Call would then assume
            // that a lock request is in the lock's queue, and keep waiting during an outage instead of failing. So check the
            // connection before sending such a request.
            if (!request.mayQueue() || !idle.isStale()) {
                return Optional.of(exchange(idle));
            }
        } catch (IOException stale) {
            // Nodes close idle connections. Only a new connection shows whether the node has a problem.
        }
        idle.close();
        return Optional.empty();
    }

    /** Opens a connection, and then releases the permit that the caller has acquired. */
    private Connection connect(Semaphore permits) throws IOException {
        try {
            Connection fresh = connectToAnyAddress();
            fresh.start(nodes.reloadTls());
            return fresh;
        } finally {
            permits.release();
        }
    }

    /** A host name can resolve to several nodes, and some may be down. */
    private Connection connectToAnyAddress() throws IOException {
        AtomicInteger firstAddress = nodes.firstAddress(endpoint);
        int first = firstAddress.get();
        InetAddress[] addresses = InetAddress.getAllByName(endpoint.host());
        for (int tried = 0; ; tried++) {
            boolean isLast = tried + 1 == addresses.length;
            var fresh = new Connection(endpoint);
            use(fresh);
            try {
                fresh.connect(addresses[Math.floorMod(first + tried, addresses.length)], isLast);
                firstAddress.compareAndSet(first, first + tried);
                return fresh;
            } catch (IOException error) {
                fresh.close();
                if (isLast) {
                    throw error;
                }
            }
        }
    }

    /** Makes this the connection that {@link #cancel} closes. Throws if the attempt is already canceled. */
    private synchronized void use(Connection next) throws SocketException {
        connection = next;
        if (isCanceled) {
            throw new SocketException("the call has ended");
        }
    }

    /** Returns the connection to the pool of idle connections, so that {@link #cancel} no longer closes it. */
    private synchronized void keepConnection() {
        if (!isCanceled) {
            nodes.keepIdle(connection);
            connection = null;
        }
    }

    private Response exchange(Connection open) throws IOException {
        String body = Json.write(request.fields());
        Moment sent = Moment.now();
        mayHaveArrived = true;
        HttpMessage message = open.post(request.operation(), body, 2 * request.hedgeDelayMillis() + BASE_TIMEOUT_MILLIS);
        isFromFailedProxy = message.status() >= 500;
        var response = new Response(sent, message.status(), parseBody(message));
        if (response.kind() == Response.Kind.UNAUTHENTICATED) {
            // The idle connections use the same rejected credential. New connections read the context file again.
            nodes.closeIdle();
        } else if (message.keepsConnection()) {
            keepConnection();
        }
        return response;
    }

    private static Json parseBody(HttpMessage message) throws ProtocolException {
        try {
            Json body = Json.parse(message.body());
            if (message.status() == 200 || message.status() == 202 || !body.text("title").isEmpty()) {
                return body;
            }
        } catch (IllegalArgumentException notJson) {
            // Fall through. Invalid JSON, like an error without a title, comes from another server, such as a load balancer.
        }
        throw new ProtocolException("the response has status " + message.status() + ", and does not come from Palisade");
    }

    private PalisadeException explain(IOException error) {
        if (!isTlsFailure(error)) {
            String reason = error instanceof UnknownHostException ? "the host is unknown" : error.getMessage();
            return new PalisadeException(PalisadeException.UNAVAILABLE, endpoint + ": " + reason, "");
        }
        if (!nodes.usesTls()) {
            return new PalisadeException(PalisadeException.TLS_FAILED, endpoint + " uses TLS, but this client has no context for it",
                    "Set PALISADE_CONTEXT to a context with the cluster's `authority`.");
        }
        return new PalisadeException(PalisadeException.TLS_FAILED,
                "the TLS handshake with " + endpoint + " failed: " + error.getMessage(),
                "Get a context with the certificate authority of this cluster. If the node runs without TLS, use no context.");
    }

    /**
     * Returns whether TLS itself failed. Java also throws an {@link SSLException} if the connection breaks during the
     * handshake, but that is a network error and says nothing about certificates.
     */
    private static boolean isTlsFailure(IOException error) {
        Throwable cause = error.getCause();
        return error instanceof SSLException
                && !(cause instanceof EOFException || cause instanceof SocketException || cause instanceof SocketTimeoutException);
    }
}
