package palisade;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.regex.Pattern;

/** What a sequencer must match in {@link Palisade#check}. Instances are immutable: each method returns a changed copy. */
public final class Expected {
    /** The nodes refuse longer texts. */
    private static final int LOCK_BYTES_MAX = 512;
    private static final int SEQUENCER_BYTES_MAX = 4_096;
    private static final Pattern HIDDEN_CHARACTER = Pattern.compile(
            "[\\p{C}\\p{Zl}\\p{Zp}\\u034f\\u115f\\u1160\\u17b4\\u17b5\\u180b-\\u180f\\u3164\\ufe00-\\ufe0f\\uffa0\\x{e0100}-\\x{e01ef}]");

    /** The fields of the request. The nodes compare them. */
    private final Map<String, Object> fields;

    private Expected(Map<String, Object> fields) {
        this.fields = fields;
    }

    /** Accepts each holder of this lock. */
    public static Expected lock(String name) {
        return new Expected(Map.of("lock", Objects.requireNonNull(name, "name")));
    }

    /** Rejects shared holders. */
    public Expected exclusive() {
        return with("mode", "exclusive");
    }

    /** Rejects exclusive holders. */
    public Expected shared() {
        return with("mode", "shared");
    }

    /** Rejects the holders of all other slots. An ordinary lock has only slot 0. */
    public Expected slot(int slot) {
        return with("slot", slot);
    }

    /** Rejects a holder unless its slot is below this number. */
    public Expected capacity(int capacity) {
        return with("capacity", capacity);
    }

    /** Rejects the holders of all other tokens. */
    public Expected token(long token) {
        return with("token", token);
    }

    String toRequest(String sequencer) {
        var request = new HashMap<>(fields);
        request.put("sequencer", sequencer);
        return Json.write(request);
    }

    /**
     * Returns whether the request is valid and means the same in a batch. There, one invalid item would fail all the others, an
     * empty lock name or a token of 0 would match any hold, and a token without a sequencer would be checked as an unsigned grant.
     */
    boolean isBatchable(String sequencer) {
        String lock = (String) fields.get("lock");
        if (lock.isEmpty() || sequencer.isEmpty() && fields.containsKey("token")) {
            return false;
        }
        return isVisibleText(lock, LOCK_BYTES_MAX) && isVisibleText(sequencer, SEQUENCER_BYTES_MAX)
                && isUnsetOrAtLeast("slot", 0) && isUnsetOrAtLeast("capacity", 1) && isUnsetOrAtLeast("token", 1);
    }

    private boolean isUnsetOrAtLeast(String field, long min) {
        return !(fields.get(field) instanceof Number number) || number.longValue() >= min;
    }

    private static boolean isVisibleText(String text, int bytesMax) {
        return text.getBytes(UTF_8).length <= bytesMax && (Json.isPlainAscii(text) || !HIDDEN_CHARACTER.matcher(text).find());
    }

    private Expected with(String name, Object value) {
        var changed = new HashMap<>(fields);
        changed.put(name, value);
        return new Expected(changed);
    }
}
