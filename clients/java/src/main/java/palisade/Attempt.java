package palisade;

import java.io.EOFException;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ProtocolException;
import java.net.SocketException;
import java.net.SocketTimeoutException;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicInteger;
import javax.net.ssl.SSLException;

/**
 * Sends a request once, to one node, on an idle or a new connection. A {@link Call} can run several attempts with the same
 * request at once, each in its own thread. It cancels the remaining ones when it has a result.
 */
final class Attempt {
    /** An attempt fails if the node is silent for this time plus twice {@link Request#hedgeDelayMillis}. */
    private static final long BASE_TIMEOUT_MILLIS = 20_000;
    /** A connection that was used within this time isn't checked before a request, because that takes 1 ms. */
    private static final long FRESH_MILLIS = 250;

    final Endpoint endpoint;
    final Moment started = Moment.now();
    private final Nodes nodes;
    private final Request request;
    private Connection connection;
    private volatile boolean isCanceled;
    private volatile boolean mayHaveArrived;
    /** Is set after status 5xx. A proxy may have passed the request on before it gave up. */
    private boolean isFromFailedProxy;
    private volatile boolean isClusterError;

    Attempt(Nodes nodes, Endpoint endpoint, Request request) {
        this.nodes = nodes;
        this.endpoint = endpoint;
        this.request = request;
    }

    /** Returns the node's response, or throws {@code TLS_FAILED} or {@code UNAVAILABLE}. */
    Response send() {
        nodes.attempts.incrementAndGet();
        try {
            Optional<Response> response = sendOnIdleConnection();
            if (response.isPresent()) {
                return response.get();
            }
            nodes.makeRoom();
            Connection fresh = connectToAnyAddress();
            fresh.start(nodes.reloadTls());
            return exchange(fresh);
        } catch (IOException error) {
            if (error instanceof ProtocolException && !isFromFailedProxy || isTlsFailure(error)) {
                // TLS failed, or the response isn't from a Palisade node. So assume that no node has the request.
                mayHaveArrived = false;
            }
            throw explain(error);
        } finally {
            cancel();
            nodes.attempts.decrementAndGet();
        }
    }

    /** Sends a request whose result doesn't matter. */
    boolean succeeds() {
        try {
            return send().kind() == Response.Kind.DONE;
        } catch (PalisadeException unreachable) {
            return false;
        }
    }

    /** Returns whether a node may have received the request. */
    boolean mayHaveArrived() {
        return mayHaveArrived;
    }

    /** Returns whether a node of the client's cluster has sent status 5xx, as it does during an election. */
    boolean isClusterError() {
        return isClusterError;
    }

    synchronized void cancel() {
        isCanceled = true;
        if (connection != null) {
            connection.close();
        }
    }

    private Optional<Response> sendOnIdleConnection() {
        Connection idle = nodes.takeIdle(endpoint, request).orElse(null);
        if (idle == null) {
            return Optional.empty();
        }
        try {
            use(idle);
            // Writing to a connection that the node has closed seems to succeed, and sets mayHaveArrived. Call would then assume
            // that a lock request is in the lock's queue, and keep waiting during an outage instead of failing. So check the
            // connection before sending such a request.
            if (!request.mayQueue() || idle.idleMillis() < FRESH_MILLIS || !idle.isStale()) {
                return Optional.of(exchange(idle));
            }
        } catch (IOException stale) {
            // Nodes close idle connections. Only a new connection shows whether the node has a problem.
        }
        idle.close();
        return Optional.empty();
    }

    /** A host name can resolve to several nodes, and some may be down. */
    private Connection connectToAnyAddress() throws IOException {
        AtomicInteger firstAddress = nodes.firstAddress(endpoint);
        int first = firstAddress.get();
        long tokenBase = nodes.tokenBase;
        Addresses.Found found = nodes.addressesOf(endpoint).resolve(nodes.usesTls() || tokenBase != 0, () -> isCanceled);
        List<InetAddress> addresses = found.addresses();
        for (int tried = 0; ; tried++) {
            boolean isLast = tried + 1 == addresses.size();
            var fresh = new Connection(endpoint, request, found.isConfirmed(nodes.usesTls()) ? 0 : tokenBase);
            use(fresh);
            try {
                fresh.connect(addresses.get(Math.floorMod(first + tried, addresses.size())), isLast && found.isCurrent());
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
        Moment sent = Moment.now();
        mayHaveArrived = true;
        HttpMessage message = open.post(request.operation(), nodes.members.tokenBaseFor(endpoint), request.body(),
                2 * request.hedgeDelayMillis() + BASE_TIMEOUT_MILLIS);
        isFromFailedProxy = message.status() >= 500;
        isClusterError = message.status() >= 500 && message.tokenBase() != 0;
        if (message.status() == 200 && message.tokenBase() != 0) {
            nodes.tokenBase = message.tokenBase();
        }
        if (message.status() == 503 && message.tokenBase() == 0) {
            nodes.addressesOf(endpoint).noteRefusal();
        }
        var response = Response.parse(sent, message.status(), message.body(), request.operation());
        if (response.kind() == Response.Kind.UNAUTHENTICATED) {
            // The idle connections use the same rejected credential. New connections read the context file again.
            nodes.closeIdle();
        } else if (message.keepsConnection()) {
            keepConnection();
        }
        return response;
    }

    private PalisadeException explain(IOException error) {
        // The context may be meant for a proxy, and not for the nodes behind it.
        if (!isTlsFailure(error) || nodes.members.isLearned(endpoint)) {
            return new PalisadeException(PalisadeException.UNAVAILABLE, nodes.describe(endpoint, error.getMessage()), "");
        }
        if (!nodes.usesTls()) {
            return new PalisadeException(PalisadeException.TLS_FAILED, endpoint + " uses TLS, but this client has no context for it",
                    "Set PALISADE_CONTEXT to a context with the cluster's `authority`.");
        }
        return new PalisadeException(PalisadeException.TLS_FAILED,
                "the TLS handshake with " + endpoint + " failed: " + error.getMessage(),
                "Get a context with this cluster's CA certificate, and with client ports instead of peer ports. "
                        + "If the node runs without TLS, use no context.");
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
