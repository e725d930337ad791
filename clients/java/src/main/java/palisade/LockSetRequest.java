package palisade;

import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;

/** Checks and writes a request for several locks. docs/internals/batches.md has the rules for such a request. */
final class LockSetRequest {
    /** The cluster's limit. */
    private static final int LOCKS_MAX = 64;

    private LockSetRequest() {}

    /** Returns the fields of the request, or throws {@code BAD_ARGUMENT}. {@code names} includes the shared locks of the options. */
    static Map<String, Object> write(List<String> names, LockOptions options) {
        checkNames(names);
        if (options.fields.containsKey("capacity")) {
            throw PalisadeException.badArgument("`lockAll` cannot acquire semaphores; remove `capacity` from the request for " + names);
        }
        var fields = new HashMap<>(options.fields);
        boolean areAllShared = fields.remove("mode") != null;
        fields.put("locks", names.stream().map(name -> writePart(name, areAllShared || options.sharedLocks.contains(name))).toList());
        return fields;
    }

    private static void checkNames(List<String> names) {
        if (names.isEmpty() || names.size() > LOCKS_MAX) {
            throw PalisadeException.badArgument("`lockAll` needs between 1 and " + LOCKS_MAX + " names, but got " + names.size());
        }
        var seen = new HashSet<String>();
        for (String name : names) {
            if (!seen.add(name)) {
                throw PalisadeException.badArgument("the request lists " + name + " twice; give each name once");
            }
        }
    }

    private static Map<String, String> writePart(String name, boolean isShared) {
        return isShared ? Map.of("lock", name, "mode", "shared") : Map.of("lock", name);
    }
}
