package palisade;

import java.lang.System.Logger.Level;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** Calls the functions of postgres.sql. */
final class PostgresStore extends Store {
    static final String FAILED_TRANSACTION = "25P02";
    static final String READ_ONLY_TRANSACTION = "25006";
    private static final String READ_COMMITTED = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED";
    private static final String NO_TRANSACTION = "25P01";
    private static final String NO_FUNCTION = "42883";
    private static final String NO_TABLE = "42P01";
    private static final String NO_SCHEMA = "3F000";

    /** Returns the quoted schema of the functions, also if the search path lacks it. */
    private static final String FIND_SCHEMA = """
            SELECT coalesce(to_regnamespace(substring(v.prosrc, '/[*] in (.*) [*]/')), n.oid::regnamespace)::text, pg_backend_pid()
            FROM pg_catalog.pg_proc AS f JOIN pg_catalog.pg_namespace AS n ON n.oid = f.pronamespace
                LEFT JOIN pg_catalog.pg_proc AS v ON v.proname = 'palisade_version' AND v.pronamespace = n.oid
            WHERE f.proname = 'palisade_claim' AND has_schema_privilege(n.oid, 'USAGE')
                AND (pg_function_is_visible(f.oid) OR nspname ~ '^(palisade(_[0-9]+)?|public)$')
            ORDER BY pg_function_is_visible(f.oid) DESC, f.oid LIMIT 1""";
    private static final String FIND_OLDER_SNAPSHOT = """
            SELECT 1 FROM (VALUES %s) AS hold (cluster, lock, slot, token)
            WHERE current_setting('transaction_isolation') IN ('repeatable read', 'serializable') AND NOT pg_is_in_recovery()
            AND NOT EXISTS (
                SELECT FROM %spalisade_marks AS m
                WHERE m.cluster = hold.cluster AND m.lock = hold.lock AND m.slot = hold.slot AND mark >= token)""";
    private static final String FIND_DDL_CHECK = """
            SELECT 1 FROM pg_catalog.pg_event_trigger JOIN pg_catalog.pg_proc AS f ON f.oid = evtfoid
            WHERE proname = 'palisade_check_ddl' AND evtenabled IN ('A', 'O')""";
    private static final String UNFENCED_DDL = "DDL is not fenced, so a stale job could still drop or alter these tables; "
            + "`palisade fence status` says how a superuser can change that";
    /** A migration may exit at once. */
    private static final long LOG_MILLIS_MAX = 1_000;

    PostgresStore() {
        super(Dialect.POSTGRES);
    }

    @Override
    String addressOf(Connection db) throws SQLException {
        return super.addressOf(db) + " " + db.getMetaData().getUserName();
    }

    @Override
    Home findHome(Connection db) throws SQLException {
        try (var statement = db.createStatement(); var row = statement.executeQuery(FIND_SCHEMA)) {
            // A pooler makes up the process ID that it tells the driver.
            return row.next() ? new Home(row.getString(1) + ".", row.getString(2).equals(askDriver(db, "getBackendPID"))) : Home.UNKNOWN;
        }
    }

    @Override
    boolean check(Connection db, Home home, Check check, Grant grant) throws SQLException {
        String call = "SELECT " + home.prefix() + check.routine;
        String condition = switch (check) {
            case SHARE_UNLESS_READ_ONLY -> " WHERE current_setting('transaction_read_only') = 'off'";
            case SHARE_IF_WRITTEN -> " WHERE pg_current_xact_id_if_assigned() IS NOT NULL";
            case CLAIM, CLAIM_INSIDE -> " WHERE NOT pg_is_in_recovery()";
            case SHARE, ADMIT -> "";
        };
        // After a release, this setting gives the transactions of earlier holders more time for their commit.
        boolean isPatient = grant.isAfterRelease() && check.raisesMark();
        String token = home.canPrepare() ? "?" : String.valueOf(grant.token());
        String argument = isPatient ? "set_config('palisade.after_release', " + token + "::text, true)::bigint" : token;
        if (!home.canPrepare()) {
            return queryText(db, call + grant.arguments(text(grant.lock()), argument) + condition) != null;
        }
        try (var statement = db.prepareStatement(call + "(?::text, ?::text, ?, " + argument + ")" + condition)) {
            statement.setString(1, grant.cluster());
            statement.setString(2, grant.lock());
            statement.setLong(3, grant.slot());
            statement.setLong(4, grant.token());
            return statement.executeQuery().next();
        }
    }

    @Override
    boolean hasOlderSnapshot(Connection db, Home home, Grant grant) throws SQLException {
        return queryText(db, FIND_OLDER_SNAPSHOT.formatted(grant.arguments(text(grant.lock())), home.prefix())) != null;
    }

    @Override
    State stateOf(Connection db) throws SQLException {
        String known = askDriver(db, "getTransactionState");
        if (known != null) {
            return State.valueOf(known);
        }
        // JDBC doesn't know of a transaction that began with SQL. A savepoint is possible only inside one.
        try {
            trySavepoint(db);
            return State.OPEN;
        } catch (SQLException error) {
            return switch (String.valueOf(error.getSQLState())) {
                case NO_TRANSACTION -> State.IDLE;
                case FAILED_TRANSACTION -> State.FAILED;
                default -> throw error;
            };
        }
    }

    @Override
    void requireTransaction(Connection db) throws SQLException {
        if (db.getAutoCommit() && stateOf(db) == State.IDLE) {
            throw FenceException.noTransaction();
        }
    }

    @Override
    boolean isMissingSql(SQLException error) {
        return List.of(NO_FUNCTION, NO_TABLE, NO_SCHEMA).contains(String.valueOf(error.getSQLState()));
    }

    @Override
    void protect(Connection db, List<String> tables, Rule rule) throws SQLException {
        setRule(db, "palisade_fence_tables", tables, rule);
    }

    @Override
    void report(Connection db, List<String> tables, Rule rule) throws SQLException {
        setRule(db, "palisade_report_tables", tables, rule);
    }

    @Override
    void unprotect(Connection db, List<String> tables) throws SQLException {
        execute(db, "SELECT " + findHome(db).prefix() + "palisade_unprotect_tables(" + texts(tables) + ")");
    }

    /** PgBouncer accepts a client although all its connections to the server are taken. Only a transaction gets one. */
    @Override
    void beginClaim(Connection db) throws SQLException {
        db.setAutoCommit(false);
        db.rollback();
        // A standby answers READ WRITE with an error for which HikariCP discards the connection.
        try (var statement = db.createStatement()) {
            statement.execute(READ_COMMITTED
                    + "; SELECT WHERE current_setting('transaction_read_only') = 'on' AND NOT pg_is_in_recovery()");
            statement.getMoreResults();
            if (statement.getResultSet().next()) {
                db.rollback();
                statement.execute(READ_COMMITTED + ", READ WRITE");
            }
        }
    }

    /** A rollback to a savepoint undoes the setting together with the lock. */
    @Override
    boolean locksMark(Connection db, Grant grant) throws SQLException {
        String hold = grant.cluster() + ":" + grant.slot() + ":" + grant.token() + ":" + hex(grant.lock());
        return stateOf(db) == State.OPEN
                && queryText(db, "SELECT 1 WHERE strpos(current_setting('palisade.shared', true), '" + hold + "') > 0") != null;
    }

    @Override
    boolean readsOnReplica(Connection db) throws SQLException {
        // SHOW comes first, because a query would take the snapshot of a transaction on the primary before its claim.
        return queryText(db, "SHOW transaction_read_only").equals("on") && queryText(db, "SELECT 1 WHERE pg_is_in_recovery()") != null;
    }

    @Override
    boolean claimsWellInside(Connection db, Grant grant) throws SQLException {
        // Unlike a query, SHOW takes no snapshot.
        return queryText(db, "SHOW transaction_isolation").startsWith("read ") && queryText(db, "SHOW transaction_read_only").equals("off");
    }

    @Override
    void noteRelease(Connection db) throws SQLException {
        execute(db, "SELECT set_config('palisade.released', current_setting('palisade.shared', true), true)");
    }

    private void setRule(Connection db, String function, List<String> tables, Rule rule) throws SQLException {
        Stream<String> groups = rule.locks().stream().filter(lock -> !Fence.isPattern(lock)).map(lock -> lock + "/shards");
        List<String> locks = Stream.concat(rule.locks().stream(), groups).toList();
        String arguments = String.join(", ", texts(tables), text(rule.cluster()), texts(locks), texts(rule.roles()));
        execute(db, "SELECT " + findHome(db).prefix() + function + "(" + arguments + ")");
        if (queryText(db, FIND_DDL_CHECK) == null) {
            Background.await(Background.log(Level.WARNING, UNFENCED_DDL), LOG_MILLIS_MAX);
        }
    }

    /** Calls a getter of pgJDBC's connection, without a round trip. Returns null for other drivers. */
    private static String askDriver(Connection db, String getter) {
        try {
            Class<?> type = Class.forName(Proxies.PG_CONNECTION, false, db.unwrap(Connection.class).getClass().getClassLoader());
            return type.getMethod(getter).invoke(db.unwrap(type)).toString();
        } catch (ReflectiveOperationException | SQLException otherDriver) {
            return null;
        }
    }

    private static String text(String value) {
        return "convert_from(decode('" + hex(value) + "', 'hex'), 'UTF8')";
    }

    private static String texts(List<String> values) {
        return values.stream().map(PostgresStore::text).collect(Collectors.joining(", ", "ARRAY[", "]::text[]"));
    }
}
