package palisade;

import static org.junit.Assert.assertEquals;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.junit.rules.TemporaryFolder;

/** A cluster of one node without TLS, for one test. It advertises its relay, so that clients can't get around an outage there. */
final class RelayedNode extends TemporaryFolder {
    Relay relay;
    /** A client that bypasses the relay. */
    Palisade direct;
    String endpoint;
    private Process process;

    @Override
    protected void before() throws Throwable {
        super.before();
        endpoint = findFreeEndpoint();
        relay = new Relay(Endpoint.parse(endpoint));
        String peer = findFreeEndpoint();
        var builder = new ProcessBuilder(System.getenv("PALISADE_BIN"), "serve", "--insecure", "--name", "n1", "--members", "n1=" + peer,
                "--peer-listen", peer, "--listen", endpoint, "--advertise", relay.endpoint(), "--data-dir", newFolder().toString());
        builder.environment().clear();
        process = builder.redirectError(ProcessBuilder.Redirect.DISCARD).start();
        // The same builder keeps the empty environment, so that no context of the test run applies.
        builder.command(System.getenv("PALISADE_BIN"), "init", "--endpoints", endpoint).redirectOutput(ProcessBuilder.Redirect.DISCARD);
        assertEquals(0, builder.redirectError(ProcessBuilder.Redirect.INHERIT).start().waitFor());
        direct = Palisade.builder().context(writeContext(endpoint)).connect();
        TestCluster.await("the node serves", this::serves);
    }

    @Override
    protected void after() {
        direct.close();
        relay.stopListening();
        process.destroyForcibly().onExit().join();
        super.after();
    }

    Palisade connect(Duration ttl) throws IOException {
        return Palisade.builder().context(writeContext(relay.endpoint())).ttl(ttl).connect();
    }

    /** Returns the path of a context with this endpoint. */
    String writeContext(String only) throws IOException {
        Path file = newFile().toPath();
        return Files.writeString(file, Json.write(Map.of("endpoints", List.of(only)))).toString();
    }

    private boolean serves() throws InterruptedException {
        try {
            return direct.holder("ready").isEmpty();
        } catch (PalisadeException starting) {
            return false;
        }
    }

    private static String findFreeEndpoint() throws IOException {
        try (var socket = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
            return "127.0.0.1:" + socket.getLocalPort();
        }
    }
}
