package palisade;

import java.sql.SQLException;
import java.util.LinkedHashMap;
import java.util.Map;

/** Finds the holds that apply to a call of a wrapped pool. */
final class Scope {
    final Fence fence;
    /** Is null if the holds come from the blocks of the calling thread. */
    final Guard constant;
    /** Is null unless the pool was already wrapped. */
    private final Scope next;

    Scope(Fence fence, Guard constant, Scope next) {
        this.fence = fence;
        this.constant = constant;
        this.next = next;
    }

    boolean hasHolds() {
        for (Block block = Block.innermost(); block != null; block = block.outer()) {
            if (fence.covers(block)) {
                return true;
            }
        }
        return constant != null || next != null && next.hasHolds();
    }

    /** Returns the caller's holds. Fences with the same patterns share a key, and the innermost block of each key counts. */
    Map<Object, Guard> holds() throws SQLException {
        Map<Object, Guard> holds = next == null ? new LinkedHashMap<>() : next.holds();
        if (constant != null) {
            holds.put(constant, constant);
            return holds;
        }
        for (Block block = Block.innermost(); block != null; block = block.outer()) {
            if (fence.covers(block) && !holds.containsKey(block.fence.key)) {
                holds.put(block.fence.key, fence.guardOf(block.held, this));
            }
        }
        return holds;
    }
}
