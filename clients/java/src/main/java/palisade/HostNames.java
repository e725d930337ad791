package palisade;

import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.List;

/**
 * Looks up a name without the JVM's address cache. That cache keeps an old address for 30 s, which is longer than a lease.
 *
 * <p>A library must not change the cache's settings, because they apply to the whole application. But the cache distinguishes
 * upper and lower case, and name servers don't. So the client writes the name differently each second.
 */
final class HostNames {
    /** Six letters give 64 spellings. That limits the entries in the cache, and each has expired before it is used again. */
    private static final int LETTERS_MAX = 6;
    private static final long CYCLE_MILLIS = 64_000;

    private HostNames() {}

    /** Returns the current addresses, or none if the lookup fails. */
    static List<InetAddress> lookUpAgain(String host) {
        return lookUp(respell(host, Moment.now().steadyMillis()));
    }

    static String respell(String host, long millis) {
        if (host.contains(":")) {
            return host;
        }
        long letters = Math.min(LETTERS_MAX, host.chars().filter(Character::isLetter).count());
        long bits = Math.floorMod(millis, CYCLE_MILLIS) / (CYCLE_MILLIS >> letters);
        var spelling = new StringBuilder();
        for (char c : host.toCharArray()) {
            spelling.append(bits % 2 == 1 ? Character.toUpperCase(c) : Character.toLowerCase(c));
            if (Character.isLetter(c)) {
                bits /= 2;
            }
        }
        return spelling.toString();
    }

    /** Returns addresses that may come from the cache, or none if the lookup fails. */
    static List<InetAddress> lookUp(String name) {
        try {
            return List.of(InetAddress.getAllByName(name));
        } catch (UnknownHostException unknown) {
            return List.of();
        }
    }
}
