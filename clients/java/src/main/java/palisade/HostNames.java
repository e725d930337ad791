package palisade;

import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import palisade.Addresses.Found;

/**
 * Looks up a name without the JVM's address cache. That cache keeps an old address for 30 s, which is longer than a lease.
 *
 * <p>A library must not change the cache's settings, because they apply to the whole application. But the cache distinguishes
 * upper and lower case, and name servers don't. So the client writes the name differently each second. It skips the spelling
 * that it was given, because the application and the fallback in {@link #lookUp} put that one into the cache at any time.
 *
 * <p>A short name has few spellings, so some of its answers still come from the cache. Each result says whether it may have.
 */
final class HostNames {
    /** Six letters give 63 other spellings. That limits the entries in the cache, and each has expired before it is used again. */
    private static final int LETTERS_MAX = 6;
    private static final long CYCLE_MILLIS = 64_000;
    /** An answer counts as new for about as long as a name with six letters keeps one spelling. */
    private static final long FRESH_MILLIS = 1_100;

    /** The first address of an answer, and when a lookup first returned that object. */
    private record Answer(InetAddress first, Moment received) {}

    /** The latest answer for each spelling. All clients share it, as they share the JVM's cache. */
    private static final Map<String, Answer> ANSWERS = new ConcurrentHashMap<>();

    private HostNames() {}

    static boolean isNumeric(String host) {
        return host.contains(":") || host.matches("\\d+(\\.\\d+){3}");
    }

    /**
     * Returns no addresses if the lookup fails. The first lookup uses the given spelling. Later ones only fall back on that, in case
     * a resolver is case-sensitive.
     */
    static Found lookUp(String host, boolean isFirst) {
        List<InetAddress> listed = HostsFile.addressesOf(host);
        if (!listed.isEmpty()) {
            return lookUpListed(host, listed);
        }
        if (isFirst) {
            return new Found(resolve(host), true, true);
        }
        Found respelled = lookUpRespelled(host);
        return respelled.addresses().isEmpty() ? new Found(resolve(host), false, true) : respelled;
    }

    /**
     * Looks up a name that the hosts file lists. Alpine's resolver matches that file case-sensitively, and would ask DNS for any other
     * spelling. So another spelling is only tried if the cached answer contradicts the file, and only accepted if it agrees.
     */
    private static Found lookUpListed(String host, List<InetAddress> listed) {
        List<InetAddress> given = resolve(host);
        if (isAmong(given, listed)) {
            return new Found(given, true, false);
        }
        List<InetAddress> respelled = lookUpRespelled(host).addresses();
        return isAmong(respelled, listed) ? new Found(respelled, true, false) : new Found(given, true, true);
    }

    private static boolean isAmong(List<InetAddress> found, List<InetAddress> listed) {
        return !found.isEmpty() && listed.containsAll(found);
    }

    private static Found lookUpRespelled(String host) {
        String spelling = respell(host, Moment.now().steadyMillis());
        List<InetAddress> addresses = resolve(spelling);
        return new Found(addresses, true, addresses.isEmpty() || ageMillis(spelling, addresses.get(0)) > FRESH_MILLIS);
    }

    /** Returns how long an answer has been cached. The cache returns the same objects each time, whatever its TTL is. */
    private static long ageMillis(String spelling, InetAddress first) {
        Answer answer = ANSWERS.merge(spelling, new Answer(first, Moment.now()), (known, latest) -> known.first() == first ? known : latest);
        return answer.received().ageMillis();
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
    private static List<InetAddress> resolve(String name) {
        try {
            return List.of(InetAddress.getAllByName(name));
        } catch (UnknownHostException unknown) {
            return List.of();
        }
    }
}
