import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.concurrent.atomic.LongAdder;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryOneTime;
import palisade.Palisade;

/**
 * Runs the workload W1 with a thread for each task. ../src/work/driver.rs describes the protocol.
 *
 * <pre>Cycles palisade|zk ENDPOINTS TASKS</pre>
 */
public final class Cycles {
    private Cycles() {}

    /** Acquires and releases a lock. */
    private interface Cycle {
        void run(String name) throws Exception;
    }

    public static void main(String[] arguments) throws Exception {
        Cycle cycle = connect(arguments[0], arguments[1]);
        var cycles = new LongAdder();
        for (int task = 0; task < Integer.parseInt(arguments[2]); task++) {
            String name = "w1/" + ProcessHandle.current().pid() + "/" + task;
            new Thread(() -> run(cycle, name, cycles)).start();
        }
        // The compiler needs this time.
        Thread.sleep(10_000);
        new BufferedReader(new InputStreamReader(System.in)).lines().forEach(line -> System.out.println(cycles.sum()));
        Runtime.getRuntime().halt(0);
    }

    private static Cycle connect(String service, String endpoints) {
        if (service.equals("palisade")) {
            Palisade client = Palisade.builder().endpoints(endpoints.split(",")).connect();
            return name -> client.lock(name).close();
        }
        CuratorFramework client = CuratorFrameworkFactory.newClient(endpoints, new RetryOneTime(100));
        client.start();
        return name -> {
            var mutex = new InterProcessMutex(client, "/" + name);
            mutex.acquire();
            mutex.release();
        };
    }

    private static void run(Cycle cycle, String name, LongAdder cycles) {
        try {
            while (true) {
                cycle.run(name);
                cycles.increment();
            }
        } catch (Exception error) {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }
}
