package palisade;

import java.lang.System.Logger.Level;
import java.lang.ref.WeakReference;
import java.sql.SQLException;
import java.util.ArrayDeque;
import java.util.Deque;

/** Remembers the connections of each thread. An ORM may send the writes of a block only later, when their transaction commits. */
final class Borrowed {
    /** A thread that passes its connections on never sees them closed. */
    private static final int CONNECTIONS_MAX = 16;
    /** The references are weak, so that the threads of a server don't keep the classes of a stopped application. */
    private static final ThreadLocal<Deque<WeakReference<Gate>>> GATES = ThreadLocal.withInitial(ArrayDeque::new);

    private Borrowed() {}

    static void add(Gate gate) {
        if (latest() != null && GATES.get().size() == CONNECTIONS_MAX) {
            GATES.get().removeLast();
        }
        GATES.get().push(new WeakReference<>(gate));
    }

    /** Gives the holds of this thread to its innermost transaction. */
    static void joinTransaction() {
        Gate gate = latest();
        try {
            if (gate != null) {
                gate.exclusively(gate::join);
            }
        } catch (SQLException | PalisadeException error) {
            Background.log(Level.WARNING, "the open transaction could not be attached to the fenced scope: " + error.getMessage());
        }
    }

    /** Returns the newest open connection, or null, and forgets the closed ones after it. */
    private static Gate latest() {
        for (var gates = GATES.get(); !gates.isEmpty(); gates.pop()) {
            Gate gate = gates.peek().get();
            if (gate != null && !gate.isClosed()) {
                return gate;
            }
        }
        return null;
    }
}
