package palisade;

import java.io.Closeable;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/** Forwards TCP connections to a server, and simulates outages of the network in between. */
final class Relay {
    enum State { FORWARDING, SILENT, RESETTING }

    private final Set<Socket> clients = ConcurrentHashMap.newKeySet();
    private final Endpoint target;
    private ServerSocket listener;
    private volatile State state = State.FORWARDING;

    Relay(Endpoint target) throws IOException {
        this.target = target;
        listen(0);
    }

    String endpoint() {
        return "127.0.0.1:" + listener.getLocalPort();
    }

    int countConnections() {
        return clients.size();
    }

    /** Silence keeps the open connections. Any other state closes them. */
    void set(State next) {
        state = next;
        if (next != State.SILENT) {
            clients.forEach(Relay::closeQuietly);
        }
    }

    /** Closes all connections, and refuses new ones. */
    void stopListening() {
        closeQuietly(listener);
        set(State.RESETTING);
    }

    void listenAgain() throws IOException {
        set(State.FORWARDING);
        listen(listener.getLocalPort());
    }

    private void listen(int port) throws IOException {
        var opened = new ServerSocket(port, 50, InetAddress.getLoopbackAddress());
        listener = opened;
        Background.daemon(() -> accept(opened)).start();
    }

    private void accept(ServerSocket opened) {
        try {
            while (true) {
                Socket client = opened.accept();
                clients.add(client);
                var server = new Socket(target.host(), target.port());
                Background.daemon(() -> copy(client, server)).start();
                Background.daemon(() -> copy(server, client)).start();
            }
        } catch (IOException closed) {
            // The relay has stopped listening.
        }
    }

    private void copy(Socket source, Socket sink) {
        var buffer = new byte[16 << 10];
        try (source; sink) {
            int length;
            while ((length = source.getInputStream().read(buffer)) > 0 && state != State.RESETTING) {
                if (state == State.FORWARDING) {
                    sink.getOutputStream().write(buffer, 0, length);
                }
            }
        } catch (IOException closed) {
            // The other direction has ended.
        } finally {
            clients.remove(source);
        }
    }

    private static void closeQuietly(Closeable socket) {
        try {
            socket.close();
        } catch (IOException ignored) {
            // The connection is unusable either way.
        }
    }
}
