package palisade;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.io.FileInputStream;
import java.io.IOException;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.List;
import java.util.Optional;

/** Reads the hosts file that the JVM's lookups use, so that {@link HostNames} knows which names must keep their spelling. */
final class HostsFile {
    private HostsFile() {}

    /** Returns the addresses that the file lists for this exact spelling, or none if there is no readable file. */
    static List<InetAddress> addressesOf(String host) {
        try (var file = new FileInputStream(System.getProperty("jdk.net.hosts.file", "/etc/hosts"))) {
            return new String(file.readAllBytes(), ISO_8859_1).lines()
                    .filter(line -> line.contains(host))
                    .map(line -> List.of(line.replaceFirst("#.*", "").strip().split("\\s+")))
                    .filter(words -> words.lastIndexOf(host) > 0)
                    .flatMap(words -> parseAddress(words.get(0)).stream())
                    .toList();
        } catch (IOException | SecurityException unreadable) {
            return List.of();
        }
    }

    private static Optional<InetAddress> parseAddress(String word) {
        try {
            // Any other word would cause a DNS lookup.
            return HostNames.isNumeric(word) ? Optional.of(InetAddress.getByName(word)) : Optional.empty();
        } catch (UnknownHostException invalid) {
            return Optional.empty();
        }
    }
}
