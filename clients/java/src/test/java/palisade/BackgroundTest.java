package palisade;

import static org.junit.Assert.assertFalse;

import java.util.concurrent.CompletableFuture;
import java.util.logging.Logger;
import org.junit.Test;

/** Checks that a logger which blocks, as on a full pipe, doesn't block the thread that has a message. */
public class BackgroundTest {
    @Test(timeout = 120_000)
    public void blockedLoggerDelaysNoCaller() throws Exception {
        Logger logger = Logger.getLogger("palisade");
        var unblocked = new CompletableFuture<Boolean>();
        logger.setFilter(record -> unblocked.join());
        try {
            CompletableFuture<Void> logged = Background.log(System.Logger.Level.WARNING, "a message");
            assertFalse(logged.isDone());
            unblocked.complete(false);
            logged.get();
        } finally {
            unblocked.complete(false);
            logger.setFilter(null);
        }
    }
}
