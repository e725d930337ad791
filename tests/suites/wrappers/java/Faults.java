package palisade;

import org.junit.Test;
import org.slf4j.LoggerFactory;

/** Causes the fault that FAULT names without failing itself, to prove that {@link LoggedErrors} detects it. */
public class Faults {
    @Test
    public void causeFault() throws InterruptedException {
        if (System.getenv("FAULT").equals("log")) {
            LoggerFactory.getLogger("com.zaxxer.hikari").error("on purpose");
            return;
        }
        var thread = new Thread(() -> {
            throw new IllegalStateException("on purpose");
        });
        thread.start();
        thread.join();
    }
}
