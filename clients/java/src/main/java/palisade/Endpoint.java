package palisade;

import java.util.Optional;
import java.util.regex.Pattern;

/** The address at which a node serves clients. {@code host} holds an IPv6 address without its brackets. */
record Endpoint(String host, int port) {
    private static final Pattern FORM = Pattern.compile("(?:([\\w.-]+)|\\[([\\w:.%]+)]):(\\d{1,5})");

    static Endpoint parse(String text) {
        return tryParse(text).orElseThrow(() -> Context.invalid("an endpoint must have the form host:port, but is \"" + text + "\""));
    }

    static Optional<Endpoint> tryParse(String text) {
        var parts = FORM.matcher(text.strip());
        if (!parts.matches() || Integer.parseInt(parts.group(3)) > 65_535) {
            return Optional.empty();
        }
        return Optional.of(new Endpoint(parts.group(1) != null ? parts.group(1) : parts.group(2), Integer.parseInt(parts.group(3))));
    }

    /** In JDK 17, the generated `equals` of a record keeps its class loader alive after an undeploy (JDK-8078641). */
    @Override
    public boolean equals(Object object) {
        return object instanceof Endpoint other && host.equals(other.host) && port == other.port;
    }

    @Override
    public int hashCode() {
        return 31 * host.hashCode() + port;
    }

    @Override
    public String toString() {
        return (host.contains(":") ? "[" + host + "]" : host) + ":" + port;
    }
}
