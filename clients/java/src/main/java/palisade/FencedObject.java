package palisade;

import java.io.InputStream;
import java.io.OutputStream;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.sql.Blob;
import java.sql.Clob;
import java.sql.Connection;
import java.sql.DatabaseMetaData;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;
import java.sql.Wrapper;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;

/**
 * Stands in for a connection, and for each object that comes from it and can write or lead back to the driver's connection. While a
 * hold applies, it sends the calls that matter to {@link Gate}. Proxies also cover the methods that later versions of JDBC add.
 */
final class FencedObject implements InvocationHandler {
    private static final Object[] NO_ARGUMENTS = {};
    private static final Map<Class<?>, Object> NO_RESULTS = Map.of(boolean.class, false, int.class, 0, long.class, 0L);
    private static final Set<String> LEADING_TO_WRITES = Set.of("unwrap", "insertRow", "updateRow", "deleteRow");

    private final Object target;
    private final Gate gate;
    /** Is null for the connection. */
    private final FencedObject parent;
    /** The text of a prepared statement. It is empty for other objects. */
    private final String prepared;
    /** Is null until the statement runs under a hold. */
    private SqlKind preparedKind;
    /** The texts of the batch, which may be filled before a block and run inside it. */
    private List<String> batch = new ArrayList<>();
    private final Object proxy;

    private FencedObject(Object target, Gate gate, FencedObject parent, String prepared) {
        this.target = target;
        this.gate = gate;
        this.parent = parent;
        this.prepared = prepared;
        proxy = Proxies.create(target, this);
    }

    static Connection wrap(Connection db, Gate gate) {
        return (Connection) new FencedObject(db, gate, null, "").proxy;
    }

    static <T> T cast(Object wrapper, Class<T> type) throws SQLException {
        if (!type.isInstance(wrapper)) {
            throw uncheckable(type);
        }
        return type.cast(wrapper);
    }

    private static FenceException uncheckable(Class<?> type) {
        return FenceException.refused("the calls of a " + type.getName() + "; use `Fence.share` on a connection of the pool itself");
    }

    @Override
    public Object invoke(Object self, Method method, Object[] given) throws SQLException {
        Object[] arguments = given == null ? NO_ARGUMENTS : given;
        return switch (method.getName()) {
            case "equals" -> self == arguments[0];
            case "hashCode" -> System.identityHashCode(self);
            // Other threads call these while a statement runs.
            case "cancel", "cancelQuery", "isClosed", "toString" -> call(method, arguments);
            case "abort" -> gate.abort(() -> call(method, arguments));
            case "close" -> close(method);
            case "getCopyAPI", "getLargeObjectAPI", "getFastpathAPI" -> buildOnProxy(method.getReturnType());
            default -> gate.exclusively(() -> dispatch(method, arguments));
        };
    }

    private Object close(Method method) throws SQLException {
        if (target instanceof Connection) {
            return gate.close();
        }
        if (!gate.carriesHold()) {
            return call(method, NO_ARGUMENTS);
        }
        return gate.exclusively(() -> gate.finishResult(() -> call(method, NO_ARGUMENTS)));
    }

    /** These APIs of pgJDBC are classes, so they can't have a proxy. But they reach the server only through their connection. */
    private Object buildOnProxy(Class<?> api) throws SQLException {
        var type = (Class<?>) Proxies.reflect(() -> Class.forName(Proxies.PG_CONNECTION, false, api.getClassLoader()));
        Object connection = unwrap(type);
        return Proxies.reflect(() -> api.getConstructor(type).newInstance(connection));
    }

    private Object dispatch(Method method, Object[] arguments) throws SQLException {
        try {
            return gate.isPlain() ? callPlain(method, arguments) : callFenced(method, arguments);
        } finally {
            switch (method.getName()) {
                case "addBatch" -> Arrays.stream(arguments).map(String::valueOf).forEach(batch::add);
                case "clearBatch", "executeBatch", "executeLargeBatch" -> batch.clear();
                default -> {}
            }
        }
    }

    private Object callPlain(Method method, Object[] arguments) throws SQLException {
        String name = method.getName();
        // Other calls leave the session alone, because they may ask the server about the last statement, as getWarnings does.
        if (name.startsWith("execute") || LEADING_TO_WRITES.contains(name)) {
            gate.restoreSession();
        }
        if (name.equals("unwrap")) {
            gate.current.noteUnwrap();
        } else if (parent != null || name.equals("setSavepoint") || name.startsWith("execSQL")) {
            gate.current.noteUnseenWork();
        }
        Object result = call(method, arguments);
        if (arguments.length == 0 && (name.equals("commit") || name.equals("rollback"))) {
            gate.current.noteUnseenEnd();
        }
        boolean needsProxy = result != null && method.getReturnType() != Object.class && canWriteLater(result, method);
        return needsProxy ? wrapResult(result, method, arguments) : result;
    }

    /** The rows of an ordinary query get no proxy outside a block, because it would slow down the read of each column. */
    private static boolean canWriteLater(Object result, Method method) throws SQLException {
        if (result instanceof ResultSet rows && method.getReturnType() == ResultSet.class) {
            return !rows.isClosed() && rows.getConcurrency() == ResultSet.CONCUR_UPDATABLE;
        }
        return result instanceof Statement || result instanceof Connection || result instanceof DatabaseMetaData
                || method.getReturnType().getName().equals(Proxies.PG_EXECUTOR);
    }

    private Object callFenced(Method method, Object[] arguments) throws SQLException {
        return switch (method.getName()) {
            case "unwrap" -> unwrap((Class<?>) arguments[0]);
            case "isWrapperFor" -> isWrapperFor((Class<?>) arguments[0]);
            case "getReplicationAPI", "getReplicationProtocol" -> throw uncheckable(method.getReturnType());
            default -> {
                Object result = route(method, arguments);
                // A ROLLBACK in an ended session has no result.
                yield result == null ? NO_RESULTS.get(method.getReturnType()) : wrapResult(result, method, arguments);
            }
        };
    }

    private Object unwrap(Class<?> type) throws SQLException {
        if (type.isInstance(proxy) || !Proxies.canFence(type)) {
            return cast(proxy, type);
        }
        var unwrapped = new FencedObject(((Wrapper) target).unwrap(type), gate, this, prepared);
        unwrapped.batch = batch;
        return unwrapped.proxy;
    }

    private boolean isWrapperFor(Class<?> type) throws SQLException {
        return type.isInstance(proxy) || Proxies.canFence(type) && ((Wrapper) target).isWrapperFor(type);
    }

    private Object route(Method method, Object[] arguments) throws SQLException {
        String name = method.getName();
        Gate.Action action = () -> call(method, arguments);
        if (target instanceof Connection db) {
            return onConnection(db, name, arguments, action);
        }
        if (target instanceof Statement statement) {
            return onStatement(statement, name, arguments, action);
        }
        if (target instanceof ResultSet) {
            return onResultSet(name, arguments, action);
        }
        if (target instanceof Blob || target instanceof Clob) {
            Object result = name.startsWith("set") || name.equals("truncate") ? gate.write(action) : gate.pass(action);
            return result instanceof OutputStream stream ? new FencedStream(stream, gate) : result;
        }
        String type = method.getDeclaringClass().getName();
        if (type.equals(Proxies.PG_EXECUTOR)) {
            return onExecutor(method, arguments, action);
        }
        return type.startsWith(Proxies.PG_COPY) ? gate.current.continueCopy(action) : gate.pass(action);
    }

    private Object onConnection(Connection db, String name, Object[] arguments, Gate.Action action) throws SQLException {
        return switch (name) {
            case "getAutoCommit" -> gate.isAutoCommit();
            case "setAutoCommit" -> gate.setAutoCommit((Boolean) arguments[0]);
            case "commit" -> gate.end(SqlKind.COMMIT, action);
            case "rollback" -> arguments.length == 0 ? gate.end(SqlKind.ROLLBACK, action) : gate.undo(arguments[0], action);
            case "setSavepoint", "releaseSavepoint" -> {
                // sqlite-jdbc would turn autocommit off.
                if (gate.isAutoCommit()) {
                    throw FenceException.refused("a savepoint in autocommit mode; turn autocommit off first");
                }
                Object savepoint = gate.run(SqlKind.SAVEPOINT, action);
                gate.commit.noteSavepoint(savepoint);
                yield savepoint;
            }
            case "setCatalog" -> {
                boolean changes = gate.dialect == Dialect.MYSQL && !String.valueOf(arguments[0]).equals(db.getCatalog());
                yield changes ? gate.changeDatabase(action) : gate.pass(action);
            }
            case "execSQLQuery", "execSQLUpdate" -> execute(arguments, action);
            default -> gate.pass(action);
        };
    }

    private Object onStatement(Statement statement, String name, Object[] arguments, Gate.Action action) throws SQLException {
        return switch (name) {
            case "executeBatch", "executeLargeBatch" -> executeBatch(statement, action);
            case "getMoreResults" -> gate.finishResult(action);
            default -> name.startsWith("execute")
                    ? execute(arguments, () -> gate.current.result.execute(statement, action))
                    : bind(name, arguments, action);
        };
    }

    private Object onResultSet(String name, Object[] arguments, Gate.Action action) throws SQLException {
        return switch (name) {
            case "insertRow", "updateRow", "deleteRow" -> gate.write(action);
            case "next" -> Boolean.TRUE.equals(gate.pass(action)) ? Boolean.TRUE : gate.finishResult(() -> false);
            default -> bind(name, arguments, action);
        };
    }

    private Object onExecutor(Method method, Object[] arguments, Gate.Action action) throws SQLException {
        return switch (method.getName()) {
            case "startCopy" -> {
                requirePlain(classify(String.valueOf(arguments[0])));
                yield gate.write(() -> gate.current.result.startCopy(action));
            }
            case "fastpathCall" -> gate.write(action);
            case "execute", "fetch" -> throw uncheckable(method.getDeclaringClass());
            default -> gate.pass(action);
        };
    }

    private Object execute(Object[] arguments, Gate.Action action) throws SQLException {
        String text = arguments.length == 0 ? prepared : String.valueOf(arguments[0]);
        SqlKind kind = arguments.length == 0 ? classifyPrepared() : classify(text);
        if (kind == SqlKind.UNDO) {
            return gate.undo(savepointIn(text), action);
        }
        Object result = gate.run(kind, action);
        if (kind == SqlKind.SAVEPOINT) {
            gate.commit.noteSavepoint(savepointIn(text));
        }
        return result;
    }

    private static String savepointIn(String text) {
        String[] words = text.toUpperCase(Locale.ROOT).split("[\\s;\"`]+");
        return words[words.length - 1];
    }

    @SuppressWarnings("try")
    private Object executeBatch(Statement statement, Gate.Action action) throws SQLException {
        try {
            requirePlain(classifyPrepared());
            for (String text : batch) {
                requirePlain(classify(text));
            }
            return gate.runBatch(action);
        } catch (SQLException | RuntimeException error) {
            // The driver must not keep texts that this object forgets.
            try (Cleanup clear = statement::clearBatch) {
                throw error;
            }
        }
    }

    private void requirePlain(SqlKind kind) throws SQLException {
        if (kind == SqlKind.MAINTENANCE ? gate.dialect == Dialect.MYSQL : !kind.isPlain()) {
            throw FenceException.refused("a batch that controls its transaction; send that statement by itself");
        }
    }

    /** PostgreSQL's driver stores a large object as soon as it becomes a parameter. */
    private Object bind(String name, Object[] arguments, Gate.Action action) throws SQLException {
        boolean stores = gate.dialect == Dialect.POSTGRES && name.startsWith("set")
                && (name.endsWith("lob") || name.equals("setObject") && Arrays.stream(arguments).anyMatch(FencedObject::isLarge));
        return stores ? gate.write(action) : gate.pass(action);
    }

    private static boolean isLarge(Object value) {
        return value instanceof Blob || value instanceof Clob || value instanceof InputStream;
    }

    private SqlKind classifyPrepared() throws SQLException {
        if (preparedKind == null) {
            // The driver has prepared the statements behind its metadata itself, so their text is unknown.
            preparedKind = prepared.isEmpty() ? SqlKind.WORK : classify(prepared);
        }
        return preparedKind;
    }

    private SqlKind classify(String text) throws SQLException {
        SqlKind kind = SqlKind.of(text, gate.dialect);
        if (kind == SqlKind.REFUSED) {
            throw FenceException.refused("this SQL, because it could end its transaction and write afterwards; "
                    + "send one statement at a time, and run MySQL DDL and procedures outside the fenced scope or on the pool itself");
        }
        return kind;
    }

    private Object wrapResult(Object result, Method method, Object[] arguments) throws SQLException {
        Class<?> declared = method.getReturnType();
        if (result == null || !declared.isInterface() && declared != Object.class || !Proxies.needsProxy(result)) {
            return result;
        }
        for (FencedObject known = this; known != null; known = known.parent) {
            boolean isSame = known.target == result || known.parent == null && result instanceof Connection;
            if (isSame && declared.isInstance(known.proxy)) {
                return known.proxy;
            }
        }
        // A new Blob or Clob lives only in memory until it becomes a parameter.
        if (parent == null && (result instanceof Blob || result instanceof Clob)) {
            return result;
        }
        String text = method.getName().startsWith("prepare") ? String.valueOf(arguments[0]) : "";
        Object wrapped = new FencedObject(result, gate, this, text).proxy;
        // getObject can ask for a class of the driver.
        return arguments.length == 2 && arguments[1] instanceof Class<?> wanted ? cast(wrapped, wanted) : wrapped;
    }

    private Object call(Method method, Object[] arguments) throws SQLException {
        for (int index = 0; index < arguments.length; index++) {
            if (arguments[index] instanceof Proxy && Proxy.getInvocationHandler(arguments[index]) instanceof FencedObject fenced) {
                arguments[index] = fenced.target;
            }
        }
        Object result = Proxies.invoke(target, method, arguments);
        if (TestRun.IS_RUNNING && target instanceof Statement statement && method.getName().startsWith("execute")) {
            TestRun.passOnNotes(statement);
        }
        return result;
    }
}
