package palisade;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;

/** The keys for which a job has succeeded, the oldest first. `palisade lock --once` has the same checkpoint (docs/use/cron.md). */
record OnceRecord(List<String> keys) {
    private static final int KEYS_MAX = 32;
    private static final int KEY_BYTES_MAX = 100;
    private static final int CHECKPOINT_BYTES_MAX = 4_096;
    private static final int METADATA_BYTES_MAX = 4_096;

    static void checkKey(String key) {
        int bytes = key.getBytes(UTF_8).length;
        // An unset variable would otherwise make the job run once and never again.
        if (key.matches("\\p{IsWhite_Space}*")) {
            throw PalisadeException.badArgument("the key is empty");
        }
        if (bytes > KEY_BYTES_MAX) {
            throw PalisadeException.badArgument("the key must have at most " + KEY_BYTES_MAX + " bytes, but has " + bytes);
        }
        if (key.chars().anyMatch(Character::isISOControl)) {
            throw PalisadeException.badArgument("the key has a line break or another control character");
        }
        if (!UTF_8.newEncoder().canEncode(key)) {
            throw PalisadeException.badArgument("the key has half of a surrogate pair");
        }
    }

    /** Adds the line to the metadata from which the cluster learns the key of a run, if it fits. */
    static LockOptions labeled(LockOptions options, String key) {
        String metadata = options.fields.getOrDefault("metadata", "") + "\npalisade-once: " + key;
        return metadata.getBytes(UTF_8).length <= METADATA_BYTES_MAX ? options.metadata(metadata) : options;
    }

    static OnceRecord parse(String lock, String checkpoint) {
        try {
            Object keys = checkpoint.isEmpty() ? List.of() : JsonParser.parse(checkpoint);
            return new OnceRecord(new Json(Map.of("keys", keys == null ? "" : keys)).list("keys", String.class));
        } catch (IllegalArgumentException foreign) {
            throw PalisadeException.badArgument("the checkpoint of " + lock + " doesn't come from `once`; use another lock");
        }
    }

    /** Returns the checkpoint with one more key. Keys with many quotes need more room, so then fewer are kept. */
    String writeWith(String key) {
        var kept = new ArrayList<>(keys);
        kept.add(key);
        while (kept.size() > KEYS_MAX || Json.write(kept).getBytes(UTF_8).length > CHECKPOINT_BYTES_MAX) {
            kept.remove(0);
        }
        return Json.write(kept);
    }
}
