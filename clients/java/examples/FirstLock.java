import palisade.Lock;
import palisade.Palisade;

/** Acquires a lock, prints its token, and releases it. */
public class FirstLock {
    public static void main(String[] arguments) throws InterruptedException {
        try (Palisade palisade = Palisade.connect();
             Lock lock = palisade.lock("examples/first")) {
            System.out.println("holding " + lock.name() + " with token " + lock.token());
        }
    }
}
