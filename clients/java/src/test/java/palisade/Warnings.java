package palisade;

import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.logging.Handler;
import java.util.logging.LogRecord;
import java.util.logging.Logger;

/** Collects the client's log messages that contain a text, until it is closed. */
final class Warnings extends Handler implements AutoCloseable {
    private final Logger logger = Logger.getLogger("palisade");
    private final List<String> messages = new CopyOnWriteArrayList<>();
    private final String text;

    Warnings(String text) {
        this.text = text;
        logger.addHandler(this);
    }

    /** Returns the messages so far, including those that were still waiting for the logger. */
    List<String> all() {
        Background.log(System.Logger.Level.TRACE, "flush").join();
        return List.copyOf(messages);
    }

    /** Waits until there are at least this many messages, and returns the last of those. */
    String await(int count) throws Exception {
        TestCluster.await(count + " warnings mention " + text, () -> messages.size() >= count);
        return messages.get(count - 1);
    }

    @Override
    public void publish(LogRecord record) {
        if (record.getMessage().contains(text)) {
            messages.add(record.getMessage());
        }
    }

    @Override
    public void flush() {}

    @Override
    public void close() {
        logger.removeHandler(this);
    }
}
