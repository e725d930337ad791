package palisade;

import static org.junit.Assert.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import org.junit.Rule;
import org.junit.Test;
import org.junit.rules.TemporaryFolder;

/** Checks which context a client uses. */
public class ContextIT {
    @Rule
    public final TemporaryFolder folder = new TemporaryFolder();

    @Test
    public void runningClientKeepsTls() throws IOException {
        Path file = Files.copy(Path.of(System.getenv("PALISADE_CONTEXT")), folder.getRoot().toPath().resolve("context.json"));
        var nodes = new Nodes(Context.read(file), List.of("a:1"));
        Files.writeString(file, "{\"endpoints\": [\"a:1\"]}");
        assertTrue(nodes.reloadTls().context().usesTls());
    }

    @Test
    public void testClusterOverridesTheProgramsSettings() throws Exception {
        var variables = Map.of("PALISADE_TEST_CLUSTER", System.getenv("PALISADE_CONTEXT"), "PALISADE_CONTEXT", "production");
        try (var child = new Child(Configured.class, variables); Palisade client = Palisade.connect()) {
            child.expect(client.clusterId());
        }
    }

    static final class Configured {
        public static void main(String[] arguments) throws InterruptedException {
            System.out.println(Palisade.builder().context("./missing.json").endpoints("127.0.0.1:0").connect().clusterId());
        }
    }
}
