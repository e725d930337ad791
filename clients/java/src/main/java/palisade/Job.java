package palisade;

/**
 * The work for {@link Palisade#once(String, String, Job)}.
 *
 * @param <E> the checked exception that the work can throw
 */
@FunctionalInterface
public interface Job<E extends Exception> {
    /** Does the work. If it throws, the run isn't recorded, so the next caller with the same key repeats it. */
    void run(Run run) throws E;
}
