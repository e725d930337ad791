package palisade;

import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.List;

/**
 * Looks up a name without the JVM's address cache. That cache keeps an old address for 30 s, which is longer than a lease.
 *
 * <p>A library must not change the cache's settings, because they apply to the whole application. But the cache distinguishes
 * upper and lower case, and name servers don't. So the client writes the name differently each second. It skips the spelling
 * that it was given, because the application and the fallback in {@link Addresses} put that one into the cache at any time.
 */
final class HostNames {
    /** Six letters give 63 other spellings. That limits the entries in the cache, and each has expired before it is used again. */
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
        long others = (1L << letters) - 1;
        // Each bit changes the case of one letter, so 0 would be the given spelling.
        long bits = 1 + Math.floorMod(millis, CYCLE_MILLIS) * others / CYCLE_MILLIS;
        var spelling = new StringBuilder();
        for (char c : host.toCharArray()) {
            spelling.append(bits % 2 == 1 ? otherCase(c) : c);
            if (Character.isLetter(c)) {
                bits /= 2;
            }
        }
        return spelling.toString();
    }

    private static char otherCase(char c) {
        return Character.isUpperCase(c) ? Character.toLowerCase(c) : Character.toUpperCase(c);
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
