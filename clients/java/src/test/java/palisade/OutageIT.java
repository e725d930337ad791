package palisade;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;
import static palisade.TestCluster.start;

import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import org.junit.After;
import org.junit.Before;
import org.junit.Rule;
import org.junit.Test;
import org.junit.rules.Timeout;

/** Checks the client's warnings, connections and leader election example while the cluster is unreachable. */
public class OutageIT {
    @Rule
    public final Timeout timeout = Timeout.seconds(120);

    @Rule
    public final RelayedNode cluster = new RelayedNode();

    private Warnings warnings;
    private Palisade client;

    @Before
    public void connect() throws IOException {
        warnings = new Warnings(cluster.relay.endpoint());
        client = cluster.connect(Duration.ofMinutes(10));
    }

    @After
    public void close() {
        client.close();
        warnings.close();
    }

    @Test
    public void waitersShareOneWarningForEachOutage() throws Exception {
        for (int outage = 1; outage <= 2; outage++) {
            cluster.relay.set(Relay.State.SILENT);
            List<Future<Lock>> waiters = List.of(start(() -> client.lock("outage/a")), start(() -> client.lock("outage/b")));
            String warning = warnings.await(outage);
            assertTrue(warning, warning.matches("the request for outage/. is waiting for the cluster: .*"));
            assertFalse(waiters.get(0).isDone() || waiters.get(1).isDone());
            cluster.relay.set(Relay.State.FORWARDING);
            for (Future<Lock> waiter : waiters) {
                waiter.get().close();
            }
            assertEquals(outage, warnings.all().size());
        }
    }

    @Test
    public void queuedWaiterIsWarnedWhenTheClusterFallsSilent() throws Exception {
        try (Lock lock = cluster.direct.lock("outage/queued"); Palisade waiter = cluster.connect(Duration.ofSeconds(10))) {
            start(() -> waiter.lock(lock.name()));
            TestCluster.await("the waiter has a second connection for its poll", () -> cluster.relay.countConnections() > 1);
            cluster.relay.set(Relay.State.SILENT);
            assertTrue(warnings.await(1).startsWith("the request for outage/queued is waiting for the cluster"));
            cluster.relay.set(Relay.State.FORWARDING);
        }
    }

    @Test
    public void jobKeepsItsOwnWarning() throws Exception {
        cluster.relay.set(Relay.State.RESETTING);
        Future<Boolean> job = start(() -> client.once("outage/job", "1", Duration.ofMinutes(2), LockOptions.defaults(), Run::check));
        assertTrue(warnings.await(1).startsWith("the job outage/job is waiting for the cluster"));
        cluster.relay.set(Relay.State.FORWARDING);
        assertTrue(job.get());
    }

    @Test
    public void observerWarnsAndOutlastsEachOutage() throws Exception {
        cluster.relay.set(Relay.State.SILENT);
        try (Palisade follower = cluster.connect(Duration.ofSeconds(2)); HolderObserver observer = follower.observe("outage/leader")) {
            assertTrue(warnings.await(1).startsWith("the observer of outage/leader is waiting for the cluster"));
            cluster.relay.set(Relay.State.FORWARDING);
            assertTrue(observer.next().isEmpty());
            cluster.relay.set(Relay.State.SILENT);
            warnings.await(2);
            try (Lock lock = cluster.direct.lock("outage/leader")) {
                cluster.relay.set(Relay.State.FORWARDING);
                assertEquals(lock.token(), observer.next().orElseThrow().token());
            }
        }
    }

    @Test
    public void leaderExampleLeadsAgainAfterAnOutage() throws Exception {
        var variables = Map.of("PALISADE_CONTEXT", cluster.writeContext(cluster.relay.endpoint()));
        try (var leader = new Child(Class.forName("Leader"), List.of("10.0.0.7:8080"), variables)) {
            leader.awaitLine("leading");
            cluster.relay.stopListening();
            leader.awaitLine("no longer the leader");
            leader.awaitLine("trying again");
            cluster.relay.listenAgain();
            leader.awaitLine("leading");
        }
    }

    @Test
    public void idleConnectionsMakeWayForHangingAttempts() throws Exception {
        var others = new ArrayList<Relay>();
        var endpoints = new ArrayList<>(List.of(cluster.relay.endpoint()));
        for (int count = 0; count < 6; count++) {
            others.add(new Relay(Endpoint.parse(cluster.endpoint)));
            endpoints.add(others.get(count).endpoint());
        }
        var nodes = new Nodes(Context.find("", endpoints, Map.of()), endpoints);
        try {
            others.forEach(other -> assertTrue(attempt(nodes, other).succeeds()));
            cluster.relay.set(Relay.State.SILENT);
            others.forEach(other -> start(attempt(nodes, cluster.relay)::succeeds));
            TestCluster.await("all attempts have connected", () -> cluster.relay.countConnections() == 6);
            TestCluster.await("only the two oldest are closed",
                    () -> others.stream().map(Relay::countConnections).toList().equals(List.of(0, 0, 1, 1, 1, 1)));
        } finally {
            others.forEach(Relay::stopListening);
        }
    }

    @Test
    public void refusedConnectionsStillFailANewCall() {
        cluster.relay.stopListening();
        assertEquals("UNAVAILABLE", assertThrows(PalisadeException.class, () -> client.lock("outage/refused")).name());
    }

    private static Attempt attempt(Nodes nodes, Relay relay) {
        return new Attempt(nodes, Endpoint.parse(relay.endpoint()), Question.STATUS.request());
    }
}
