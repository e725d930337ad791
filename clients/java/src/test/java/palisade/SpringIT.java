package palisade;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertTrue;

import java.io.OutputStream;
import java.io.PrintStream;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import org.junit.Test;
import org.springframework.beans.factory.support.AbstractBeanDefinition;
import org.springframework.beans.factory.support.RootBeanDefinition;
import org.springframework.context.support.GenericApplicationContext;
import org.springframework.core.env.MapPropertySource;
import org.springframework.scheduling.annotation.ScheduledAnnotationBeanPostProcessor;

/** Runs examples/Invoices.java in two Spring applications. Their schedulers start it each second, but its key has the hour. */
public class SpringIT {
    @Test(timeout = 120_000)
    public void twoSchedulersRunAJobOnce() throws Exception {
        var lines = new CopyOnWriteArrayList<String>();
        PrintStream output = System.out;
        System.setOut(new PrintStream(OutputStream.nullOutputStream()) {
            @Override
            public void println(String line) {
                lines.add(line.split(" with ")[0]);
            }
        });
        var tokens = new HashSet<Long>();
        try (var first = start(); var second = start()) {
            TestCluster.await("the job was started three times", () -> {
                Json lock = TestCluster.readLock("invoices");
                if (lock.has("previous")) {
                    tokens.add(lock.object("previous").number("token"));
                }
                return tokens.size() >= 3 && first.isActive() && second.isActive();
            });
            stopScheduler(first);
            stopScheduler(second);
        } finally {
            System.setOut(output);
        }
        String checkpoint = TestCluster.readLock("invoices").list("slots", Json.class).get(0).text("checkpoint");
        List<String> keys = OnceRecord.parse("invoices", checkpoint).keys();
        assertEquals("sending invoices:" + keys.get(0), lines.get(0));
        assertEquals(lines.stream().distinct().toList(), lines);
    }

    /** Closing the application would interrupt a job that is still running, which Spring logs as an error. */
    private static void stopScheduler(GenericApplicationContext application) throws InterruptedException {
        var scheduler = application.getBean(ScheduledExecutorService.class);
        scheduler.shutdown();
        assertTrue("the last job ends", scheduler.awaitTermination(60, TimeUnit.SECONDS));
    }

    private static GenericApplicationContext start() throws ClassNotFoundException {
        var application = new GenericApplicationContext();
        application.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", Map.of("invoices.cron", "* * * * * *")));
        var client = new RootBeanDefinition(Palisade.class);
        client.setFactoryMethodName("connect");
        var job = new RootBeanDefinition(Class.forName("Invoices"));
        job.setAutowireMode(AbstractBeanDefinition.AUTOWIRE_CONSTRUCTOR);
        application.getBeanFactory().registerSingleton("scheduler", Executors.newSingleThreadScheduledExecutor());
        application.registerBeanDefinition("palisade", client);
        application.registerBeanDefinition("invoices", job);
        application.registerBeanDefinition("scheduling", new RootBeanDefinition(ScheduledAnnotationBeanPostProcessor.class));
        application.refresh();
        return application;
    }
}
