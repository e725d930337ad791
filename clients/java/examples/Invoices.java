import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import org.springframework.scheduling.annotation.Async;
import org.springframework.scheduling.annotation.Scheduled;
import palisade.LockOptions;
import palisade.Palisade;

/** A Spring bean. Each replica of the application starts its job every hour, and one of them runs it. */
public class Invoices {
    private final Palisade palisade;

    public Invoices(Palisade palisade) {
        this.palisade = palisade;
    }

    @Scheduled(cron = "${invoices.cron:0 0 * * * *}", zone = "UTC")
    @Async // Otherwise Spring drops the ticks during a run.
    public void send() throws InterruptedException {
        // Round down, so a late tick keeps its key.
        Instant tick = Instant.now().plus(1, ChronoUnit.MINUTES).truncatedTo(ChronoUnit.HOURS);
        palisade.once("invoices", tick.toString(), Duration.ofHours(1), LockOptions.defaults(), run -> {
            System.out.println("sending " + run.idempotencyKey() + " with token " + run.token());
        });
    }
}
