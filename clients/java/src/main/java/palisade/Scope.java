package palisade;

import java.sql.SQLException;
import java.util.LinkedHashMap;
import java.util.Map;

/** Finds the holds that apply to a call of a wrapped pool. */
final class Scope {
    final Fence fence;
    /** Is null unless the pool is bound to one hold, which then counts as the innermost. */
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

    /**
     * Returns the caller's holds, the innermost first, each with the key of its group. Fences with the same patterns form a group, and
     * one transaction can use two holds of a group only if their scopes are nested.
     */
    Map<Guard, Object> holds() throws SQLException {
        var holds = new LinkedHashMap<Guard, Object>();
        for (Scope scope = this; scope != null; scope = scope.next) {
            if (scope.constant != null) {
                holds.put(scope.constant, scope.constant);
            }
        }
        for (Block block = Block.innermost(); block != null; block = block.outer()) {
            Scope scope = findCovering(block);
            if (scope != null && (holds.isEmpty() || !block.held.isReleased())) {
                scope.add(block, holds);
            }
        }
        return holds;
    }

    /** Returns null if none of the pool's fences covers the block. Prefers a fence that isn't bound to a hold. */
    private Scope findCovering(Block block) {
        Scope found = next == null ? null : next.findCovering(block);
        return (found == null || found.constant != null) && fence.covers(block) ? this : found;
    }

    private void add(Block block, Map<Guard, Object> inner) throws SQLException {
        boolean isWriter = constant == null && !inner.containsValue(block.fence.key);
        Guard guard = isWriter ? fence.guardOf(block.held, this) : fence.guardOfEnclosing(block.held, this);
        if (guard != null && inner.keySet().stream().noneMatch(newer -> newer.replaces(guard))) {
            inner.put(guard, constant == null ? block.fence.key : guard);
        }
    }
}
