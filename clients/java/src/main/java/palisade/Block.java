package palisade;

/** Binds a hold to the thread that has called {@link Fence#attach}. Use it in a try-with-resources statement. */
public final class Block implements AutoCloseable {
    /** It isn't inherited, because a worker of a pool would keep the hold of the block in which it happened to start. */
    private static final ThreadLocal<Block> LATEST = new ThreadLocal<>();

    final Fence fence;
    final Held held;
    private final Block outer = innermost();
    private boolean isUsed;
    private volatile boolean isClosed;

    Block(Fence fence, Held held) {
        this.fence = fence;
        this.held = held;
        LATEST.set(this);
    }

    /** Returns null if the calling thread is outside all blocks. */
    static Block innermost() {
        return skipClosed(LATEST.get());
    }

    /** Notes that the blocks of this thread have sent a statement, or have begun or ended a transaction. */
    static void noteUse() {
        for (Block block = innermost(); block != null; block = block.outer()) {
            block.isUsed = true;
        }
    }

    /** Returns null if this block is the outermost. */
    Block outer() {
        return skipClosed(outer);
    }

    /** Ends the block without releasing the lock. An open transaction keeps the hold until it ends. */
    @Override
    public void close() {
        if (!isUsed && this == innermost()) {
            Borrowed.joinTransaction();
        }
        isClosed = true;
        LATEST.set(innermost());
    }

    private static Block skipClosed(Block first) {
        Block block = first;
        while (block != null && block.isClosed) {
            block = block.outer;
        }
        return block;
    }
}
