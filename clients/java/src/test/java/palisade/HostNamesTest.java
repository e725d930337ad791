package palisade;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertTrue;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.junit.Test;

public class HostNamesTest {
    private static final List<String> HOSTS = List.of("locks.test", "Locks.Test", "LOCKS.test", "node-1", "db", "n1");
    private static final long JVM_CACHE_MILLIS = 30_000;

    @Test
    public void spellingNamesTheSameHostButIsNeverTheGivenOne() {
        for (String host : HOSTS) {
            for (long millis = -70_000; millis < 70_000; millis += 100) {
                String spelling = HostNames.respell(host, millis);
                assertTrue(spelling, spelling.equalsIgnoreCase(host));
                assertFalse(host + " at " + millis + " ms", spelling.equals(host));
            }
        }
    }

    @Test
    public void spellingIsUsedForAboutASecondAndReturnsOnlyAfterTheCacheHasDroppedIt() {
        Map<String, Long> cachedAt = new HashMap<>();
        for (long millis = 0; millis < 200_000; millis += 100) {
            String spelling = HostNames.respell("locks.test", millis);
            long age = millis - cachedAt.getOrDefault(spelling, -JVM_CACHE_MILLIS);
            if (age >= JVM_CACHE_MILLIS) {
                cachedAt.put(spelling, millis);
            } else {
                assertTrue(spelling + " is " + age + " ms old", age < 1_100);
            }
        }
    }

    @Test
    public void addressesKeepTheirSpelling() {
        assertEquals("10.0.0.1", HostNames.respell("10.0.0.1", 5_000));
        assertEquals("fe80::1%eth0", HostNames.respell("fe80::1%eth0", 5_000));
    }
}
