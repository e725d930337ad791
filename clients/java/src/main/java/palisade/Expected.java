package palisade;

import java.util.HashMap;
import java.util.Map;
import java.util.Objects;

/** What a sequencer must match in {@link Palisade#check}. Instances are immutable: each method returns a changed copy. */
public final class Expected {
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
        return Json.write(with("sequencer", Objects.requireNonNullElse(sequencer, "")).fields);
    }

    private Expected with(String name, Object value) {
        var changed = new HashMap<>(fields);
        changed.put(name, value);
        return new Expected(changed);
    }
}
