package palisade;

import static org.junit.Assert.assertEquals;

import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.TimeZone;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ScheduledFuture;
import javax.tools.ToolProvider;
import org.junit.Rule;
import org.junit.Test;
import org.junit.rules.TemporaryFolder;
import org.springframework.beans.factory.support.RootBeanDefinition;
import org.springframework.context.support.GenericApplicationContext;
import org.springframework.scheduling.Trigger;
import org.springframework.scheduling.annotation.AsyncAnnotationBeanPostProcessor;
import org.springframework.scheduling.annotation.ScheduledAnnotationBeanPostProcessor;
import org.springframework.scheduling.concurrent.ConcurrentTaskScheduler;
import org.springframework.scheduling.support.SimpleTriggerContext;

/** Runs examples/Invoices.java in Spring, with a clock that the test sets. clients/java/check compares it with the README. */
public class TicksIT {
    public static volatile Instant now;

    @Rule
    public final TemporaryFolder folder = new TemporaryFolder();

    /** Debian's Spring can create the proxy for {@code @Async} only from an interface. */
    public interface Sender {
        void send() throws InterruptedException;
    }

    private static final class ManualScheduler extends ConcurrentTaskScheduler {
        final BlockingQueue<Runnable> asyncCalls = new LinkedBlockingQueue<>();
        Runnable job;
        Trigger trigger;

        ManualScheduler() {
            setConcurrentExecutor(asyncCalls::add);
        }

        @Override
        public ScheduledFuture<?> schedule(Runnable job, Trigger trigger) {
            this.job = job;
            this.trigger = trigger;
            return null;
        }
    }

    @Test(timeout = 180_000)
    public void earlyAndLateTicksKeepTheirKeys() throws Exception {
        TimeZone zone = TimeZone.getDefault();
        // The full hours of this zone differ from those of UTC.
        TimeZone.setDefault(TimeZone.getTimeZone("Asia/Kolkata"));
        try (var client = Palisade.builder().ttl(Duration.ofMinutes(1)).connect();
                var loader = compileExample();
                var application = start(client, loader)) {
            var scheduler = application.getBean(ManualScheduler.class);
            assertEquals(0, scheduler.trigger.nextExecutionTime(new SimpleTriggerContext()).getTime() % 3_600_000);
            int hour = 0;
            int asyncCalls = 0;
            for (String time : List.of("00:59:59.5", "02:00:00", "03:35:00", "04:00:00", "05:55:00", "06:00:00")) {
                now = Instant.parse("2021-03-28T" + time + "Z");
                scheduler.job.run();
                for (; !scheduler.asyncCalls.isEmpty(); asyncCalls++) {
                    scheduler.asyncCalls.remove().run();
                }
                assertEquals(time, "2021-03-28T0" + ++hour + ":00:00Z", latestKey());
            }
            assertEquals("Spring drops the ticks during which the job blocks its scheduler", hour, asyncCalls);
        } finally {
            TimeZone.setDefault(zone);
        }
    }

    /** Replaces the clock, and the names of the class and the lock, which {@link SpringIT} uses. */
    private URLClassLoader compileExample() throws Exception {
        String code = Files.readString(Path.of("examples/Invoices.java"))
                .replace("Instant.now()", "TicksIT.now")
                .replace("class Invoices", "class Invoices implements TicksIT.Sender")
                .replace("Invoices", "Ticks")
                .replace("\"invoices\"", "\"ticks\"");
        Path source = Files.writeString(folder.newFile("Ticks.java").toPath(), "import palisade.TicksIT;" + code);
        assertEquals(0, ToolProvider.getSystemJavaCompiler().run(null, null, null, "-proc:none", source.toString()));
        return new URLClassLoader(new URL[] {folder.getRoot().toURI().toURL()});
    }

    private static GenericApplicationContext start(Palisade client, ClassLoader loader) throws ClassNotFoundException {
        var application = new GenericApplicationContext();
        application.setClassLoader(loader);
        application.getBeanFactory().registerSingleton("palisade", client);
        application.getBeanFactory().registerSingleton("scheduler", new ManualScheduler());
        Class<?> job = loader.loadClass("Ticks");
        for (Class<?> type : List.of(AsyncAnnotationBeanPostProcessor.class, ScheduledAnnotationBeanPostProcessor.class, job)) {
            application.registerBeanDefinition(type.getName(), new RootBeanDefinition(type, RootBeanDefinition.AUTOWIRE_CONSTRUCTOR, false));
        }
        application.refresh();
        return application;
    }

    private static String latestKey() throws Exception {
        String checkpoint = TestCluster.readLock("ticks").list("slots", Json.class).get(0).text("checkpoint");
        List<String> keys = OnceRecord.parse("ticks", checkpoint).keys();
        return keys.get(keys.size() - 1);
    }
}
