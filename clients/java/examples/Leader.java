import palisade.HolderObserver;
import palisade.Lock;
import palisade.LockLostException;
import palisade.LockOptions;
import palisade.Palisade;
import palisade.PalisadeException;

/** Leads while it holds a lock, and queues again after a loss or an outage. Start several copies, each with its address as the argument. */
public class Leader {
    static final String ELECTION = "examples/leader";

    public static void main(String[] arguments) throws InterruptedException {
        String address = arguments[0];
        try (Palisade palisade = Palisade.connect()) {
            new Thread(() -> follow(palisade, address)).start();
            while (true) {
                try (Lock lock = palisade.lock(ELECTION, LockOptions.defaults().metadata(address))) {
                    lead(lock);
                } catch (LockLostException lost) {
                    System.out.println("no longer the leader: " + lost.detail());
                } catch (PalisadeException error) {
                    if (!error.name().equals("UNAVAILABLE")) {
                        throw error;
                    }
                    System.out.println("trying again: " + error.detail());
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

    /** Prints each other leader until the client closes. A real follower would forward its requests there. */
    static void follow(Palisade palisade, String address) {
        try (HolderObserver observer = palisade.observe(ELECTION)) {
            while (true) {
                observer.next()
                        .filter(leader -> !leader.metadata().equals(address))
                        .ifPresent(leader -> System.out.println("following " + leader.metadata()));
            }
        } catch (InterruptedException | PalisadeException ended) {
            System.out.println("no longer following: " + ended.getMessage());
        }
    }
}
