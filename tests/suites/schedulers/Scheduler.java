import java.time.Duration;
import java.util.concurrent.Executors;
import org.springframework.scheduling.concurrent.ConcurrentTaskScheduler;
import org.springframework.scheduling.support.CronTrigger;
import palisade.Palisade;

/** This scheduler has the latest clock. Its job never fails. */
public class Scheduler {
    public static void main(String[] arguments) {
        Palisade palisade = Palisade.builder().ttl(Duration.ofSeconds(30)).connect();
        // Spring leaves out the ticks during which a job runs, and a change of leader can take that long.
        var jobs = Executors.newCachedThreadPool();
        new ConcurrentTaskScheduler().schedule(() -> jobs.execute(() -> runTick(palisade)), new CronTrigger("*/2 * * * * *"));
    }

    private static void runTick(Palisade palisade) {
        // A timer can fire a little early, or much too late.
        long tick = (System.currentTimeMillis() + 100) / 2000;
        try {
            if (!palisade.once("ticks", Long.toString(tick), run -> System.out.println("ran " + tick))) {
                System.out.println("skipped " + tick);
            }
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
        }
    }
}
