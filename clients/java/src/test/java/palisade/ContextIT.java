package palisade;

import static org.junit.Assert.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.junit.Rule;
import org.junit.Test;
import org.junit.rules.TemporaryFolder;

/** Checks that a running client keeps using TLS if its context file is replaced by one without an authority. */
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
}
