package palisade;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.junit.Rule;
import org.junit.Test;
import org.junit.rules.TemporaryFolder;

/** Checks how the client finds and reads contexts. */
public class ContextTest {
    @Rule
    public final TemporaryFolder folder = new TemporaryFolder();

    @Test
    public void clusterIsFoundInTheDocumentedOrder() throws IOException {
        var environment = new HashMap<>(Map.of("HOME", folder.getRoot().toString(), "XDG_CONFIG_HOME", "relative"));
        assertEquals(List.of("127.0.0.1:7170"), Context.find("", List.of(), environment).endpoints());

        Path selected = write(".config/palisade/dev.json", "{'endpoints': ['dev:1']}");
        Files.createSymbolicLink(selected.resolveSibling("current.json"), selected.getFileName());
        assertEquals(selected, Context.find("", List.of(), environment).file());

        environment.put("PALISADE_ENDPOINTS", "a:1,b:1");
        assertEquals(List.of("a:1", "b:1"), Context.find("", List.of(), environment).endpoints());
        assertEquals(List.of("c:1"), Context.find("", List.of("c:1"), environment).endpoints());

        Path named = write("palisade/production.json", "{'endpoints': ['production:1']}");
        environment.putAll(Map.of("PALISADE_CONTEXT", "production", "XDG_CONFIG_HOME", folder.getRoot().toString()));
        assertEquals(named, Context.find("", List.of("c:1"), environment).file());
        assertEquals(selected, Context.find(selected.toString(), List.of(), environment).file());
    }

    @Test
    public void contextsAreFoundWithoutHomeOnWindows() throws IOException {
        var environment = Map.of("USERPROFILE", folder.getRoot().toString());
        Path named = write(".config/palisade/production.json", "{'endpoints': ['production:1']}");
        Path selected = write(".config/palisade/current.json", "{'endpoints': ['dev:1']}");
        assertEquals(named, Context.find("production", List.of(), environment).file());
        assertEquals(selected, Context.find("", List.of(), environment).file());
    }

    @Test
    public void onlyANamedContextIsFoundWithoutAnyVariable() throws IOException {
        Path named = write(".config/palisade/current.json", "{'endpoints': ['dev:1']}");
        String home = System.setProperty("user.home", folder.getRoot().toString());
        try {
            assertEquals(named, Context.find("current", List.of(), Map.of()).file());
            assertEquals(List.of("127.0.0.1:7170"), Context.find("", List.of(), Map.of()).endpoints());
        } finally {
            System.setProperty("user.home", home);
        }
    }

    @Test
    public void errorsNameTheProblemWithoutTheAccessToken() throws IOException {
        var problems = Map.of(
                "'token': 'SECRET'", "only sent over TLS",
                "'token': 'SECRET', 'authority': ''", "only sent over TLS",
                "'token': SECRET", "JSON is invalid",
                "'token': ['SECRET'], 'authority': 'x'", "wrong type",
                "'tokn': 'SECRET'", "\"tokn\" is unknown",
                "'token': 'SECRET', 'token_file': 'x'", "both",
                "'token': 'SECRET\\r\\nHeader: x', 'authority': 'x'", "one word",
                "'token': 'SECRET', 'authority': 'x'", "no certificate",
                "'token_file': 'missing', 'authority': 'x'", "does not exist");
        for (var problem : problems.entrySet()) {
            Path file = write("context.json", "{'endpoints': ['a:1'], " + problem.getKey() + "}");
            String message = assertThrows(PalisadeException.class, Palisade.builder().context(file.toString())::connect).getMessage();
            assertTrue(message, message.contains(problem.getValue()));
            assertFalse(message, message.contains("SECRET"));
        }
    }

    @Test
    public void halfWrittenFileKeepsThePreviousContext() throws IOException {
        Context context = Context.read(write("context.json", "{'endpoints': ['a:1']}"));
        var nodes = new Nodes(context, context.endpoints());
        write("context.json", "{'endp");
        assertEquals(context, nodes.reloadTls().context());
    }

    @Test
    public void contentInsteadOfAPathIsNotPrinted() {
        var builder = Palisade.builder().context("{\"token\": \"SECRET\"}");
        String message = assertThrows(PalisadeException.class, builder::connect).getMessage();
        assertFalse(message, message.contains("SECRET"));
    }

    private Path write(String name, String json) throws IOException {
        Path file = folder.getRoot().toPath().resolve(name);
        Files.createDirectories(file.getParent());
        return Files.writeString(file, json.replace('\'', '"'));
    }
}
