package palisade;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;

/**
 * The content of a context file and of the files that it names (docs/use/contexts.md). Missing fields are empty strings.
 *
 * @param file the absolute path, or null if the client has only endpoints
 */
record Context(
        Path file, List<String> endpoints, String authority, String serverName, String token, String certificate, String key) {
    private static final Set<String> FIELDS =
            Set.of("endpoints", "authority", "server_name", "token", "token_file", "certificate_file", "key_file");

    /**
     * Finds the cluster. The first of these that is set wins: {@code argument} (a context's name or path),
     * {@code PALISADE_CONTEXT}, {@code endpoints}, {@code PALISADE_ENDPOINTS}, the selected context, and 127.0.0.1:7170.
     * Only a context file can turn on TLS.
     */
    static Context find(String argument, List<String> endpoints, Map<String, String> environment) {
        String named = argument.isEmpty() ? environment.getOrDefault("PALISADE_CONTEXT", "") : argument;
        if (named.strip().startsWith("{")) {
            // The caller passed the JSON itself. Treating it as a path would put it into an error message, including the access
            // token.
            throw invalid("the context was given as JSON; give its name or path instead of its content");
        }
        if (named.contains("/") || named.contains(".")) {
            return read(Path.of(named).toAbsolutePath());
        }
        Optional<Path> folder = findFolder(environment);
        if (!named.isEmpty()) {
            // A service may have no variable for its home. Its user's selected context still doesn't apply, because nobody named it.
            return read(folder.or(() -> findFolder(Map.of("HOME", System.getProperty("user.home", ""))))
                    .orElseThrow(() -> invalid("there is no directory for contexts: set HOME or XDG_CONFIG_HOME"))
                    .resolve(named + ".json"));
        }
        if (!endpoints.isEmpty()) {
            return withoutTls(endpoints);
        }
        String listed = environment.getOrDefault("PALISADE_ENDPOINTS", "");
        if (!listed.isBlank()) {
            return withoutTls(List.of(listed.split(",")));
        }
        return folder.flatMap(Context::findSelected).map(Context::read).orElse(withoutTls(List.of("127.0.0.1:7170")));
    }

    static Context read(Path file) {
        try {
            Json json = Input.parseContext(Input.readText(file));
            for (Object field : json.fields().keySet()) {
                require(FIELDS.contains(field), "the field \"" + field + "\" is unknown");
            }
            require(!json.has("token") || !json.has("token_file"), "it has both `token` and `token_file`");
            require(json.has("certificate_file") == json.has("key_file"), "`certificate_file` and `key_file` need each other");
            boolean hasToken = json.has("token") || json.has("token_file");
            boolean needsTls = hasToken || json.has("certificate_file") || json.has("authority");
            require(!needsTls || !json.text("authority").isEmpty(), "credentials are only sent over TLS; add the `authority`");
            String token = json.has("token") ? json.text("token") : readNamed(file, json, "token_file").strip();
            require(!hasToken || token.matches("[!-~]+"), "the access token must be one word of printable ASCII characters");
            return new Context(file, json.list("endpoints", String.class), json.text("authority"), json.text("server_name"),
                    token, readNamed(file, json, "certificate_file"), readNamed(file, json, "key_file"));
        } catch (IllegalArgumentException error) {
            throw invalid("the context " + file + " is invalid: " + error.getMessage());
        }
    }

    static PalisadeException invalid(String detail) {
        return new PalisadeException("BAD_CONTEXT", detail, "Correct the context. `palisade context` lists yours.");
    }

    boolean usesTls() {
        return !authority.isEmpty();
    }

    /** See {@link Endpoint#equals} for why this isn't generated. */
    @Override
    public boolean equals(Object object) {
        return object instanceof Context other && parts().equals(other.parts());
    }

    @Override
    public int hashCode() {
        return parts().hashCode();
    }

    /** Leaves out the credentials. */
    @Override
    public String toString() {
        return "Context" + endpoints;
    }

    private List<Object> parts() {
        return Arrays.asList(file, endpoints, authority, serverName, token, certificate, key);
    }

    private static Context withoutTls(List<String> endpoints) {
        return new Context(null, endpoints, "", "", "", "", "");
    }

    private static Optional<Path> findFolder(Map<String, String> environment) {
        Path configured = Path.of(environment.getOrDefault("XDG_CONFIG_HOME", ""), "palisade");
        Path usual = Path.of(environment.getOrDefault("HOME", ""), ".config", "palisade");
        Path onWindows = Path.of(environment.getOrDefault("USERPROFILE", ""), ".config", "palisade");
        return Stream.of(configured, usual, onWindows).filter(Path::isAbsolute).findFirst();
    }

    /**
     * Returns the context that the user has selected. current.json is a link to that file. The result is the link's target, so
     * a running client keeps its cluster when the user selects another context.
     */
    private static Optional<Path> findSelected(Path folder) {
        Path link = folder.resolve("current.json");
        try {
            return Optional.of(folder.resolve(Files.readSymbolicLink(link)));
        } catch (IOException notALink) {
            return Optional.of(link).filter(Files::exists);
        }
    }

    /** Reads the file whose path is in this field, relative to the context. Returns an empty string if the field is missing. */
    private static String readNamed(Path context, Json json, String field) {
        return json.has(field) ? Input.readText(context.resolveSibling(json.text(field))) : "";
    }

    private static void require(boolean isValid, String problem) {
        if (!isValid) {
            throw new IllegalArgumentException(problem);
        }
    }
}
