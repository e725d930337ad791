package palisade;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Locale;
import org.junit.Test;

public class SqlKindTest {
    @Test
    public void sharedCasesHaveTheirKinds() throws IOException {
        List<Json> cases = Json.parse("{\"cases\":" + Files.readString(Path.of("../statements.json")) + "}").list("cases", Json.class);
        assertFalse(cases.isEmpty());
        for (Json each : cases) {
            for (String store : each.list("stores", String.class)) {
                SqlKind kind = SqlKind.of(each.text("sql"), Dialect.valueOf(store.toUpperCase(Locale.ROOT)));
                assertEquals(store + ": " + each.text("sql"), each.text("kind"), sharedName(kind));
            }
        }
    }

    private static String sharedName(SqlKind kind) {
        return switch (kind) {
            case COMMIT, ROLLBACK -> "end";
            case COMMIT_AND_CHAIN, ROLLBACK_AND_CHAIN -> "chain";
            default -> kind.name().toLowerCase(Locale.ROOT);
        };
    }
}
