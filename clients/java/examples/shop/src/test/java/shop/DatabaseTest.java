package shop;

/** Spring 4 creates a proxy for each transactional test, and Debian's build needs an interface for that. */
public interface DatabaseTest {
    void migrate() throws Exception;
}
