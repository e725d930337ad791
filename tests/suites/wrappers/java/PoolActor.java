package palisade;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.zaxxer.hikari.HikariDataSource;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import javax.sql.DataSource;

/** Lets the scenarios control a HikariCP pool and its fence. ../README.md has the protocol. */
public final class PoolActor {
    private static final Map<String, Object> DONE = Map.of();

    private final Palisade client = Palisade.connect();
    private final Map<String, Held> holds = new HashMap<>();
    private final Map<String, Fence> fences = new HashMap<>();
    private final Map<String, DataSource> wrapped = new HashMap<>();
    private final Map<String, Connection> connections = new HashMap<>();
    private Json address;
    private HikariDataSource pool;
    /** Both are null unless the pool is wrapped once. */
    private Fence scope;
    private DataSource scoped;

    public static void main(String[] arguments) throws IOException {
        var actor = new PoolActor();
        var output = new PrintStream(System.out, true, UTF_8);
        try (var input = new BufferedReader(new InputStreamReader(System.in, UTF_8))) {
            input.lines().forEach(line -> output.println(Json.write(actor.answer(Json.parse(line)))));
        }
    }

    private Map<String, Object> answer(Json call) {
        try {
            return performInside(call.list("outer", String.class), call);
        } catch (Exception error) {
            return Map.of("error", classify(error), "message", error.toString());
        }
    }

    @SuppressWarnings("try")
    private Map<String, Object> performInside(List<String> outer, Json call) throws Exception {
        try (Block block = attach(outer.isEmpty() ? call.text("hold") : outer.get(0))) {
            return outer.isEmpty() ? perform(call) : performInside(outer.subList(1, outer.size()), call);
        }
    }

    private Block attach(String label) throws SQLException {
        return scope != null && holds.containsKey(label) ? scope.attach(holds.get(label)) : null;
    }

    /** Spring wraps the errors of JDBC. */
    private static String classify(Exception error) {
        for (Throwable cause = error; cause != null; cause = cause.getCause()) {
            if (cause instanceof FenceException fence) {
                return Map.of("STALE", "stale", "REFUSED", "refused").getOrDefault(fence.name(), "fence");
            }
            if (cause instanceof PalisadeException) {
                return cause instanceof LockLostException ? "lost" : "fence";
            }
        }
        return "database";
    }

    private Map<String, Object> perform(Json call) throws Exception {
        String label = call.text("hold");
        Held held = holds.get(label);
        return switch (call.text("do")) {
            case "open" -> {
                address = call;
                pool = newPool();
                if (isSet(call, "scoped")) {
                    scope = fenceFor("*");
                    scoped = scope.wrap(pool);
                }
                yield DONE;
            }
            case "lock" -> keep(label, client.lock(call.text("name"), LockOptions.defaults().lockDelay(Duration.ZERO)));
            case "environment" -> keep(label, Held.fromEnvironment());
            case "release" -> {
                ((Lock) held).close();
                yield Map.of("lost", false);
            }
            case "lost" -> Map.of("lost", !held.isHeld());
            case "wrap" -> {
                if (scope == null) {
                    fences.put(label, fenceOf(call));
                    wrapped.put(label, fences.get(label).wrap(pool, held));
                }
                yield DONE;
            }
            case "connect" -> {
                connections.put(call.text("connection"), poolOf(call).getConnection());
                yield DONE;
            }
            case "execute" -> Map.of("rows", execute(call));
            case "ways" -> Map.of("ways", List.copyOf(waysOf(call).list(address.text("store")).keySet()));
            case "write" -> {
                waysOf(call).list(address.text("store")).get(call.text("way")).write((int) call.number("id"));
                yield DONE;
            }
            case "requests" -> {
                requests(call.text("name"), (int) call.number("count"));
                yield DONE;
            }
            case "bench" -> new Bench(isSet(call, "plain") ? pool : scoped, call, this::attach).run();
            default -> {
                control(call, connections.get(call.text("connection")), held);
                yield DONE;
            }
        };
    }

    private void control(Json call, Connection db, Held held) throws SQLException {
        switch (call.text("do")) {
            case "close" -> db.close();
            case "begin" -> {
                db.setReadOnly(isSet(call, "read_only"));
                db.setAutoCommit(false);
            }
            case "commit", "rollback" -> end(db, call.text("do").equals("commit"));
            case "protect" -> protect(call);
            case "report" -> report(call);
            case "unprotect" -> unprotect(call);
            case "claim" -> fenceOf(call).claim(db, held);
            case "share" -> fenceOf(call).share(db, held);
            case "admit" -> fenceOf(call).admit(db, held);
            default -> throw new AssertionError("unknown command " + call);
        }
    }

    private void protect(Json call) throws SQLException {
        try (Connection db = pool.getConnection()) {
            fenceOf(call).install(db);
            fenceOf(call).protect(db, call.list("tables", String.class), call.list("roles", String.class));
        }
    }

    private void report(Json call) throws SQLException {
        try (Connection db = pool.getConnection()) {
            fenceOf(call).install(db);
            fenceOf(call).report(db, call.list("tables", String.class), call.list("roles", String.class));
        }
    }

    private void unprotect(Json call) throws SQLException {
        try (Connection db = pool.getConnection()) {
            fenceOf(call).unprotect(db, call.list("tables", String.class));
        }
    }

    private void requests(String name, int count) throws Exception {
        var threads = Executors.newCachedThreadPool();
        try {
            for (var result : threads.invokeAll(Collections.<Callable<Object>>nCopies(count, () -> request(name)))) {
                result.get();
            }
        } finally {
            threads.shutdown();
        }
    }

    @SuppressWarnings("try")
    private Object request(String name) throws SQLException, InterruptedException {
        try (Connection db = scoped.getConnection()) {
            db.setAutoCommit(false);
            execute(db, "SELECT 1");
            try (Lock lock = client.lock(name); Block block = scope.attach(lock)) {
                execute(db, "INSERT INTO orders (id) VALUES (0)");
            }
            db.commit();
        }
        return null;
    }

    static boolean isSet(Json call, String flag) {
        return Boolean.TRUE.equals(call.fields().get(flag));
    }

    private static void end(Connection db, boolean commits) throws SQLException {
        if (commits) {
            db.commit();
        } else {
            db.rollback();
        }
        db.setAutoCommit(true);
        db.setReadOnly(false);
    }

    private HikariDataSource newPool() {
        String server = "//" + address.text("host") + ":" + address.number("port") + "/" + address.text("database");
        var created = new HikariDataSource();
        created.setJdbcUrl(switch (address.text("store")) {
            case "postgres" -> postgresUrl("jdbc:postgresql:" + server + "?sslmode=disable");
            case "mysql" -> "jdbc:mariadb:" + server + "?allowMultiQueries=true";
            default -> "jdbc:sqlite:" + address.text("database") + "?busy_timeout=30000";
        });
        created.setUsername(address.text("user"));
        created.setMaximumPoolSize((int) address.number("size"));
        created.setMinimumIdle(0);
        return created;
    }

    /** Turns named statements off only behind PgBouncer, as an application would. */
    private String postgresUrl(String url) {
        String unprepared = url + "&prepareThreshold=0";
        try (Connection db = DriverManager.getConnection(unprepared, address.text("user"), "")) {
            return String.valueOf(address.number("port")).equals(Store.queryText(db, "SHOW port")) ? url : unprepared;
        } catch (SQLException error) {
            throw new IllegalStateException(error);
        }
    }

    private Map<String, Object> keep(String label, Held held) throws InterruptedException {
        holds.put(label, held);
        return Map.of("token", held.token(), "cluster", held.clusterId());
    }

    private Fence fenceOf(Json call) {
        return fenceFor(call.list("patterns", String.class).toArray(String[]::new));
    }

    private Fence fenceFor(String... patterns) {
        return switch (address.text("store")) {
            case "postgres" -> Fence.postgres(patterns);
            case "mysql" -> Fence.mysql(patterns);
            default -> Fence.sqlite(patterns);
        };
    }

    private DataSource poolOf(Json call) {
        if (scoped != null) {
            return scoped;
        }
        return call.has("hold") ? wrapped.get(call.text("hold")) : pool;
    }

    private Ways waysOf(Json call) {
        String label = call.text("hold");
        Ways.Wrapper wrapper = scope != null ? scope::wrap : other -> fences.get(label).wrap(other, holds.get(label));
        return new Ways(poolOf(call), this::newPool, wrapper);
    }

    private List<String> execute(Json call) throws SQLException {
        if (call.has("connection")) {
            return execute(connections.get(call.text("connection")), call.text("sql"));
        }
        try (Connection db = poolOf(call).getConnection()) {
            return execute(db, call.text("sql"));
        }
    }

    static List<String> execute(Connection db, String sql) throws SQLException {
        var values = new ArrayList<String>();
        try (var statement = db.createStatement()) {
            var rows = statement.execute(sql) ? statement.getResultSet() : null;
            while (rows != null && rows.next()) {
                values.add(rows.getString(1));
            }
        }
        return values;
    }
}
