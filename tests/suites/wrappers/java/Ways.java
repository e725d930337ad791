package palisade;

import com.zaxxer.hikari.HikariDataSource;
import java.io.ByteArrayInputStream;
import java.io.StringReader;
import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.Map;
import java.util.TreeMap;
import java.util.function.Supplier;
import javax.sql.DataSource;
import org.postgresql.PGConnection;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.support.TransactionTemplate;

/** The ways to add a row to {@code orders} with JDBC and Spring. {@code wrapper} wraps a new pool for the same hold as {@code pool}. */
record Ways(DataSource pool, Supplier<HikariDataSource> newPool, Wrapper wrapper) {
    private static final String PREPARED = "INSERT INTO orders (id) VALUES (?)";

    interface Way {
        void write(int id) throws Exception;
    }

    interface Wrapper {
        DataSource wrap(DataSource pool) throws SQLException;
    }

    private interface ConnectionWay {
        void write(Connection db, int id) throws Exception;
    }

    Map<String, Way> list(String store) {
        var ways = new TreeMap<String, Way>();
        ways.put("prepared", on(Ways::prepared));
        ways.put("batch", on(Ways::batch));
        ways.put("prepared batch", on(Ways::preparedBatch));
        ways.put("batch with a commit", on(Ways::batchWithCommit));
        ways.put("commit by autocommit", on(Ways::commitByAutoCommit));
        ways.put("returning", on((db, id) -> db.createStatement().executeQuery(insert(id) + " RETURNING id").next()));
        ways.put("statement's connection", on((db, id) -> prepared(db.createStatement().getConnection(), id)));
        ways.put("metadata's connection", on((db, id) -> prepared(db.getMetaData().getConnection(), id)));
        ways.put("result's statement", on((db, id) -> selectOne(db).getStatement().execute(insert(id))));
        ways.put("unwrapped connection", on((db, id) -> prepared(db.unwrap(Connection.class), id)));
        ways.put("unwrapped pool", id -> prepared(pool.unwrap(HikariDataSource.class).getConnection(), id));
        ways.put("pool without autocommit", this::withoutAutoCommit);
        ways.put("Spring", id -> new JdbcTemplate(pool).update(PREPARED, id));
        ways.put("Spring batch", id -> new JdbcTemplate(pool).batchUpdate(new String[] {insert(id)}));
        ways.put("Spring NESTED", id -> inner(TransactionDefinition.PROPAGATION_NESTED, id));
        if (!store.equals("sqlite")) {
            ways.put("Spring REQUIRES_NEW", id -> inner(TransactionDefinition.PROPAGATION_REQUIRES_NEW, id));
            ways.put("callable", on((db, id) -> db.prepareCall(store.equals("mysql") ? "{call work()}" : insert(id)).execute()));
            ways.put("updatable result", id -> updatable(id, store));
        }
        if (store.equals("postgres")) {
            ways.put("copy", on(Ways::copy));
            ways.put("cursor", on(Ways::cursor));
            ways.put("array's statement", on(Ways::throughArray));
            ways.put("metadata's statement", on((db, id) -> db.getMetaData().getSchemas().getStatement().execute(insert(id))));
            ways.put("large object", on(Ways::largeObject));
        }
        return ways;
    }

    private Way on(ConnectionWay way) {
        return id -> {
            try (Connection db = pool.getConnection()) {
                way.write(db, id);
            }
        };
    }

    private static String insert(int id) {
        return "INSERT INTO orders (id) VALUES (" + id + ")";
    }

    private static ResultSet selectOne(Connection db) throws SQLException {
        return db.createStatement().executeQuery("SELECT 1");
    }

    private static void prepared(Connection db, int id) throws SQLException {
        try (var statement = db.prepareStatement(PREPARED)) {
            statement.setInt(1, id);
            statement.executeUpdate();
        }
    }

    private static void batch(Connection db, int id) throws SQLException {
        var statement = db.createStatement();
        statement.addBatch(insert(id));
        statement.executeBatch();
    }

    private static void preparedBatch(Connection db, int id) throws SQLException {
        var statement = db.prepareStatement(PREPARED);
        statement.setInt(1, id);
        statement.addBatch();
        statement.executeLargeBatch();
    }

    private static void batchWithCommit(Connection db, int id) throws SQLException {
        var statement = db.createStatement();
        statement.addBatch("COMMIT");
        statement.addBatch(insert(id));
        statement.executeBatch();
    }

    private static void commitByAutoCommit(Connection db, int id) throws SQLException {
        db.setAutoCommit(false);
        prepared(db, id);
        db.setAutoCommit(true);
    }

    private void withoutAutoCommit(int id) throws SQLException {
        try (HikariDataSource manual = newPool.get()) {
            manual.setAutoCommit(false);
            try (Connection db = wrapper.wrap(manual).getConnection()) {
                prepared(db, -id);
                db.rollback();
                prepared(db, id);
                db.commit();
                prepared(db, -id);
            }
        }
    }

    /** The outer transaction has been checked before the inner one begins. */
    private void inner(int propagation, int id) {
        var manager = new DataSourceTransactionManager(pool);
        var jdbc = new JdbcTemplate(pool);
        var inner = new TransactionTemplate(manager);
        inner.setPropagationBehavior(propagation);
        new TransactionTemplate(manager).execute(outer -> {
            jdbc.execute("SELECT 1");
            return inner.execute(status -> jdbc.update(PREPARED, id));
        });
    }

    /** Drivers update only results with a primary key, so a trigger copies the row to {@code orders}. */
    private void updatable(int id, String store) throws SQLException {
        try (HikariDataSource direct = newPool.get()) {
            var jdbc = new JdbcTemplate(direct);
            jdbc.execute("CREATE TABLE IF NOT EXISTS keyed (id int PRIMARY KEY)");
            jdbc.execute(store.equals("mysql")
                    ? "CREATE TRIGGER IF NOT EXISTS copy AFTER INSERT ON keyed FOR EACH ROW INSERT INTO orders (id) VALUES (NEW.id)"
                    : "CREATE OR REPLACE RULE copy AS ON INSERT TO keyed DO ALSO INSERT INTO orders (id) VALUES (NEW.id)");
        }
        try (Connection db = pool.getConnection()) {
            // A read-only transaction has no check, so a stale holder gets as far as insertRow.
            db.createStatement().execute("START TRANSACTION READ ONLY");
            var statement = db.createStatement(ResultSet.TYPE_SCROLL_INSENSITIVE, ResultSet.CONCUR_UPDATABLE);
            ResultSet rows = statement.executeQuery("SELECT id FROM keyed");
            db.createStatement().execute("COMMIT");
            rows.moveToInsertRow();
            rows.updateInt(1, id);
            rows.insertRow();
        }
    }

    private static void copy(Connection db, int id) throws Exception {
        db.unwrap(PGConnection.class).getCopyAPI().copyIn("COPY orders (id) FROM STDIN", new StringReader(id + "\n"));
    }

    private static void cursor(Connection db, int id) throws SQLException {
        var statement = db.createStatement();
        statement.setFetchSize(1);
        ResultSet rows = statement.executeQuery("WITH added AS (" + insert(id) + ") SELECT generate_series(1, 3)");
        while (rows.next()) {
            rows.getInt(1);
        }
    }

    private static void throughArray(Connection db, int id) throws SQLException {
        prepared(db.createArrayOf("int4", new Integer[] {1}).getResultSet().getStatement().getConnection(), id);
    }

    private static void largeObject(Connection db, int id) throws SQLException {
        db.setAutoCommit(false);
        var statement = db.prepareStatement("INSERT INTO orders VALUES (" + id + ", ?::text)");
        statement.setBlob(1, new ByteArrayInputStream(new byte[] {1}));
        statement.execute();
        db.commit();
    }
}
