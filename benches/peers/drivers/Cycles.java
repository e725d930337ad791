import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.concurrent.atomic.LongAdder;
import palisade.Palisade;

/** Runs the workload W1 with the Java client, and a thread for each task. ../src/work/driver.rs describes the protocol. */
public final class Cycles {
    private Cycles() {}

    public static void main(String[] arguments) throws Exception {
        Palisade client = Palisade.builder().endpoints(arguments[0].split(",")).connect();
        var cycles = new LongAdder();
        for (int task = 0; task < Integer.parseInt(arguments[1]); task++) {
            String name = "w1/" + ProcessHandle.current().pid() + "/" + task;
            new Thread(() -> run(client, name, cycles)).start();
        }
        // The compiler needs this time.
        Thread.sleep(10_000);
        new BufferedReader(new InputStreamReader(System.in)).lines().forEach(line -> System.out.println(cycles.sum()));
        Runtime.getRuntime().halt(0);
    }

    private static void run(Palisade client, String name, LongAdder cycles) {
        try {
            while (true) {
                client.lock(name).close();
                cycles.increment();
            }
        } catch (InterruptedException | RuntimeException error) {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }
}
