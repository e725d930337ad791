import java.time.Instant;
import java.time.temporal.ChronoUnit;
import org.springframework.scheduling.annotation.Scheduled;
import palisade.Palisade;

/** A Spring bean. Each replica of the application starts its job every hour, and one of them runs it. */
public class Invoices {
    private final Palisade palisade;

    public Invoices(Palisade palisade) {
        this.palisade = palisade;
    }

    @Scheduled(cron = "${invoices.cron:0 0 * * * *}", zone = "UTC")
    public void send() throws InterruptedException {
        // Spring doesn't pass the scheduled time. The nearest full hour is the same on all replicas, even if one starts late.
        Instant tick = Instant.now().plus(30, ChronoUnit.MINUTES).truncatedTo(ChronoUnit.HOURS);
        palisade.once("invoices", tick.toString(), run -> {
            System.out.println("sending " + run.idempotencyKey() + " with token " + run.token());
        });
    }
}
