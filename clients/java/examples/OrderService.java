import static java.nio.charset.StandardCharsets.UTF_8;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.Executors;
import java.util.regex.Pattern;
import palisade.CheckResult;
import palisade.Expected;
import palisade.Palisade;
import palisade.PalisadeException;

/** This HTTP service stores orders only for the current holder of the lock "orders". See docs/fence/check/README.md. */
public final class OrderService {
    private static final String LOCK = "orders";
    private static final int ORDER_BYTES_MAX = 1 << 20;
    /** The cluster doesn't distinguish malformed text from a forged sequencer. */
    private static final Pattern SEQUENCER = Pattern.compile("(?=.{0,4096}$)[\\w-]+\\.[\\w-]+\\.[\\w-]{86}");

    private final Palisade palisade = Palisade.connect();
    /** The orders and the high-water mark live in memory. With a database, update both in one transaction. */
    private final List<String> orders = new ArrayList<>();
    private long mark;

    private record Reply(int status, String type, String body) {
        static Reply text(int status, String body) {
            return new Reply(status, "text/plain; charset=utf-8", body);
        }

        /** Returns an error response (RFC 9457). It escapes nothing, so use a JSON library for text that isn't constant. */
        static Reply problem(int status, String title, String detail, String... fields) {
            String type = "urn:palisade:" + title.toLowerCase(Locale.ROOT).replace('_', '-');
            return new Reply(status, "application/problem+json", """
                    {"type":"%s","title":"%s","status":%s,"detail":"%s"%s}""".formatted(type, title, status, detail, String.join("", fields)));
        }
    }

    public static void main(String[] arguments) throws IOException {
        // Without this setting, the JDK's server delays small responses by 40 ms.
        System.setProperty("sun.net.httpserver.nodelay", "true");
        int port = arguments.length > 0 ? Integer.parseInt(arguments[0]) : 8080;
        var server = HttpServer.create(new InetSocketAddress("127.0.0.1", port), 1024);
        server.createContext("/", new OrderService()::handle);
        server.setExecutor(Executors.newFixedThreadPool(256));
        server.start();
        System.out.println("listening");
    }

    private void handle(HttpExchange exchange) throws IOException {
        try (exchange) {
            Reply reply = route(exchange);
            exchange.getResponseHeaders().set("Content-Type", reply.type());
            if (reply.status() == 401) {
                exchange.getResponseHeaders().set("WWW-Authenticate", "Palisade-Sequencer");
            }
            byte[] body = (reply.body() + "\n").getBytes(UTF_8);
            exchange.sendResponseHeaders(reply.status(), body.length);
            exchange.getResponseBody().write(body);
        }
    }

    private Reply route(HttpExchange exchange) throws IOException {
        byte[] order = exchange.getRequestBody().readNBytes(ORDER_BYTES_MAX + 1);
        if (order.length > ORDER_BYTES_MAX) {
            return Reply.text(413, "an order must have at most 1 MiB");
        }
        List<String> sequencers = exchange.getRequestHeaders().get("Palisade-Sequencer");
        return switch (exchange.getRequestMethod() + " " + exchange.getRequestURI().getPath()) {
            case "GET /orders" -> list();
            case "POST /claim" -> verifyAndStore(sequencers, null);
            case "POST /orders", "POST /" -> verifyAndStore(sequencers, new String(order, UTF_8));
            default -> Reply.text(404, "use /orders or /claim");
        };
    }

    private Reply verifyAndStore(List<String> sequencers, String order) {
        if (sequencers == null) {
            return Reply.problem(428, "SEQUENCER_REQUIRED", "send your sequencer in the Palisade-Sequencer header");
        }
        if (sequencers.size() > 1 || !SEQUENCER.matcher(sequencers.get(0)).matches()) {
            return Reply.problem(400, "MALFORMED", "the text is not a sequencer; send one sequencer, unchanged");
        }
        try {
            CheckResult hold = palisade.check(sequencers.get(0), Expected.lock(LOCK));
            return switch (hold.state()) {
                case "current", "superseded", "ended" -> store(hold, order);
                case "invalid_signature" -> Reply.problem(401, "INVALID_SIGNATURE", "the cluster didn't sign this sequencer");
                case "unknown_key" -> Reply.problem(401, "UNKNOWN_KEY", "the cluster doesn't know the signing key");
                case "wrong_lock" -> Reply.problem(403, "WRONG_LOCK", "the sequencer is for another lock; acquire " + LOCK);
                case "never_granted" -> Reply.problem(412, "NOT_HOLDING", "the cluster has no record of this hold");
                default -> undecided("the cluster returned the unknown state " + hold.state());
            };
        } catch (PalisadeException | InterruptedException error) {
            return undecided(error.toString());
        }
    }

    /** A failed call says nothing about the sender. */
    private static Reply undecided(String reason) {
        System.err.println("could not check a sequencer: " + reason);
        return Reply.problem(500, "CANNOT_DECIDE", "could not check the sequencer; retry the request later");
    }

    /** Raises the high-water mark and appends the order. For a claim, the order is null. Shared holders may claim too. */
    private synchronized Reply store(CheckResult hold, String order) {
        if (hold.slot() != 0) {
            return Reply.problem(403, "WRONG_SLOT", "only slot 0 protects the orders");
        }
        if (order != null && !hold.mode().equals("exclusive")) {
            return Reply.problem(403, "WRONG_MODE", "writing needs an exclusive lock");
        }
        // A newer holder may have claimed since the check, so compare the token atomically with the write.
        String sender = ",\"lock\":\"" + LOCK + "\",\"slot\":0,\"presented\":" + hold.token();
        if (hold.token() < mark) {
            return Reply.problem(412, "STALE", "a newer holder has claimed; stop the work", sender, ",\"lowest_accepted\":" + mark);
        }
        if (!hold.isCurrent()) {
            return Reply.problem(412, "STALE", "the hold has ended; stop the work", sender);
        }
        mark = hold.token();
        if (order == null) {
            return Reply.text(200, "claimed");
        }
        orders.add(order);
        return Reply.text(200, "stored");
    }

    private synchronized Reply list() {
        return Reply.text(200, String.join("\n", orders));
    }
}
