package palisade;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import java.net.InetAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.stream.Collectors;
import java.util.stream.LongStream;
import org.junit.Rule;
import org.junit.Test;
import org.junit.rules.TemporaryFolder;
import org.junit.rules.Timeout;

/**
 * Checks which addresses the client trusts. Each case runs in a JVM with a long-lived address cache and its own hosts file. That JVM
 * matches the file case-sensitively, as Alpine does, so entries with other spellings stand in for a name server.
 */
public class CachedAddressIT {
    @Rule
    public final Timeout timeout = Timeout.seconds(120);

    @Rule
    public final TemporaryFolder folder = new TemporaryFolder();

    @Test
    public void cachedAnswerForAShortNameIsUnconfirmed() throws Exception {
        run(ShortName.class);
    }

    @Test
    public void nameInTheHostsFileKeepsItsAddress() throws Exception {
        run(ListedName.class);
    }

    private void run(Class<?> main) throws Exception {
        try (var child = new Child(main, "-Djdk.net.hosts.file=" + folder.newFile(), "-Dsun.net.inetaddr.ttl=600")) {
            assertEquals(0, child.process.waitFor());
        }
    }

    private static void publish(String text) throws IOException {
        Files.writeString(Path.of(System.getProperty("jdk.net.hosts.file")), text);
    }

    static final class ShortName {
        public static void main(String[] arguments) throws Exception {
            publish("127.0.0.2 N1\n");
            assertTrue(HostNames.lookUp("n1", false).isConfirmed(false));
            publish("127.0.0.3 N1\n");
            TestCluster.await("the answer is unconfirmed", () -> !HostNames.lookUp("n1", false).isConfirmed(false));
            Addresses.Found cached = HostNames.lookUp("n1", false);
            assertEquals(List.of(InetAddress.getByName("127.0.0.2")), cached.addresses());
            assertTrue(cached.isConfirmed(true));
            // The application may have put the given spelling into the cache.
            publish("");
            assertFalse(HostNames.lookUp("N1", true).isConfirmed(false));
        }
    }

    static final class ListedName {
        public static void main(String[] arguments) throws Exception {
            String others = LongStream.range(0, 64).mapToObj(second -> HostNames.respell("locks.test", second * 1_000))
                    .collect(Collectors.joining(" ", "127.0.0.3 ", "\n"));
            publish("127.0.0.2\tother locks.test # a comment\n" + others);
            for (boolean isFirst : List.of(true, false)) {
                Addresses.Found found = HostNames.lookUp("locks.test", isFirst);
                assertEquals(List.of(InetAddress.getByName("127.0.0.2")), found.addresses());
                assertTrue(found.isConfirmed(false));
            }
            publish("127.0.0.4 locks.test\n" + others);
            Addresses.Found outdated = HostNames.lookUp("locks.test", false);
            assertEquals(List.of(InetAddress.getByName("127.0.0.2")), outdated.addresses());
            assertFalse(outdated.isConfirmed(false));
        }
    }
}
