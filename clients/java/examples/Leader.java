import palisade.Lock;
import palisade.LockLostException;
import palisade.LockOptions;
import palisade.Palisade;

/** Leads while it holds a lock, and queues again after a loss. Start several copies, each with its address as the argument. */
public class Leader {
    public static void main(String[] arguments) throws InterruptedException {
        LockOptions options = LockOptions.defaults().metadata(arguments[0]);
        try (Palisade palisade = Palisade.connect()) {
            while (true) {
                try (Lock lock = palisade.lock("examples/leader", options)) {
                    lead(lock);
                } catch (LockLostException lost) {
                    System.out.println("no longer the leader: " + lost.detail());
                }
            }
        }
    }

    static void lead(Lock lock) throws InterruptedException {
        while (true) {
            lock.check();
            System.out.println("leading with token " + lock.token());
            Thread.sleep(1_000);
        }
    }
}
