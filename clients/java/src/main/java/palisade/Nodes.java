package palisade;

import java.lang.System.Logger.Level;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;

/** The endpoints of a client, its threads, its pool of idle connections, and the credentials for new connections. */
final class Nodes {
    /** The maximum number of idle connections, for all nodes together. */
    private static final int IDLE_CONNECTIONS_MAX = 6;
    /** Idle connections make way for new ones at this total, because an attempt can only reuse one to its own node. */
    private static final int CONNECTIONS_MAX = 10;
    /** A connection that was idle for longer isn't reused, because a firewall may have silently dropped it. */
    private static final long IDLE_MILLIS_MAX = 60_000;

    final Members members;
    final Threads threads = new Threads();
    final Standby standby = new Standby(this);
    final Outage outage = new Outage();
    /** The number of running attempts, each of which needs a connection. */
    final AtomicInteger attempts = new AtomicInteger();
    volatile boolean isClosed;
    /** The token base in the last successful response, or 0. */
    volatile long tokenBase;
    private final Map<String, Addresses> addresses = new ConcurrentHashMap<>();
    private final Map<Endpoint, AtomicInteger> firstAddresses = new ConcurrentHashMap<>();
    /** The most recently used connection comes first. */
    private final Deque<Connection> idle = new ArrayDeque<>();
    private volatile Tls tls;

    Nodes(Context context, List<String> endpoints) {
        members = new Members(Input.parseEndpoints(endpoints, context.usesTls()));
        if (members.configured.isEmpty()) {
            throw Context.invalid("the list of endpoints is empty");
        }
        tls = Tls.of(context);
    }

    Addresses addressesOf(Endpoint endpoint) {
        return addresses.computeIfAbsent(endpoint.host(), host -> new Addresses(host, threads));
    }

    /** Returns the reason why an endpoint has failed, together with the trouble with DNS if there is any. */
    String describe(Endpoint endpoint, String reason) {
        String trouble = addressesOf(endpoint).trouble();
        return endpoint + ": " + reason + (trouble.isEmpty() || trouble.equals(reason) ? "" : ", and " + trouble);
    }

    /** Returns the index of the address that a new connection tries first. */
    AtomicInteger firstAddress(Endpoint endpoint) {
        return firstAddresses.computeIfAbsent(endpoint, unused -> new AtomicInteger());
    }

    /** Makes the next request take another path. An endpoint can be a load balancer, or a name with several addresses. */
    synchronized void avoid(Endpoint endpoint, Request request) {
        firstAddress(endpoint).incrementAndGet();
        List<Connection> avoided = idle.stream().filter(connection -> connection.fits(endpoint, request)).toList();
        avoided.forEach(Connection::close);
        idle.removeAll(avoided);
    }

    boolean usesTls() {
        return tls.context().usesTls();
    }

    /** Reads the context again. Keeps the previous one if that fails, because somebody may be replacing the file. */
    Tls reloadTls() {
        Context previous = tls.context();
        try {
            Context current = previous.file() == null ? previous : Context.read(previous.file());
            // Never turn TLS off. Anybody on the network could then read session keys and forge responses to renewals.
            boolean dropsTls = previous.usesTls() && !current.usesTls();
            if (!current.equals(previous) && !dropsTls) {
                tls = Tls.of(current);
            }
        } catch (PalisadeException error) {
            Background.log(Level.DEBUG, error.detail() + "; the client keeps the previous context");
        }
        return tls;
    }

    synchronized Optional<Connection> takeIdle(Endpoint endpoint, Request request) {
        while (!idle.isEmpty() && idle.getLast().idleMillis() > IDLE_MILLIS_MAX) {
            idle.removeLast().close();
        }
        var found = idle.stream().filter(connection -> connection.fits(endpoint, request)).findFirst();
        found.ifPresent(idle::remove);
        return found;
    }

    synchronized boolean hasIdle(Endpoint endpoint, Request request) {
        return idle.stream().anyMatch(connection -> connection.fits(endpoint, request));
    }

    synchronized void keepIdle(Connection connection) {
        idle.addFirst(connection);
        if (isClosed || idle.size() > IDLE_CONNECTIONS_MAX) {
            idle.removeLast().close();
        }
    }

    /** Closes the least recently used idle connections until each running attempt can have its own within the limit. */
    synchronized void makeRoom() {
        while (!idle.isEmpty() && idle.size() + attempts.get() > CONNECTIONS_MAX) {
            idle.removeLast().close();
        }
    }

    synchronized void closeIdle() {
        idle.forEach(Connection::close);
        idle.clear();
    }

    /** Ends all calls, connections and threads. */
    void close() {
        isClosed = true;
        standby.cancel();
        closeIdle();
        threads.close();
    }
}
