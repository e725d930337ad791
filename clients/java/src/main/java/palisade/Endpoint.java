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

    @Override
    public String toString() {
        return (host.contains(":") ? "[" + host + "]" : host) + ":" + port;
    }
}
