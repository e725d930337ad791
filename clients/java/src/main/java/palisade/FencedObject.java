package palisade;

import java.io.InputStream;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.sql.Array;
import java.sql.Blob;
import java.sql.CallableStatement;
import java.sql.Clob;
import java.sql.Connection;
import java.sql.DatabaseMetaData;
import java.sql.NClob;
import java.sql.ParameterMetaData;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.ResultSetMetaData;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.Arrays;
import java.util.List;

/**
 * Stands in for a connection, and for each object that comes from it and can write or lead back to the driver's connection. It
 * sends the calls that matter to {@link Transactions}. Proxies also cover the methods that later versions of JDBC add.
 */
final class FencedObject implements InvocationHandler {
    /** A subtype comes before its supertype. */
    private static final List<Class<?>> WRAPPED = List.of(CallableStatement.class, PreparedStatement.class, Statement.class,
            ResultSet.class, DatabaseMetaData.class, ResultSetMetaData.class, ParameterMetaData.class, Array.class, Blob.class,
            NClob.class, Clob.class);

    private final Object target;
    private final Transactions transactions;
    /** Is null for the connection. */
    private final FencedObject parent;
    /** The kind of a prepared statement's text. */
    private final SqlKind prepared;
    private final Object proxy;

    private FencedObject(Object target, Class<?>[] types, Transactions transactions, FencedObject parent, SqlKind prepared) {
        this.target = target;
        this.transactions = transactions;
        this.parent = parent;
        this.prepared = prepared;
        proxy = Proxy.newProxyInstance(FencedObject.class.getClassLoader(), types, this);
    }

    static Connection wrap(Connection db, Transactions transactions) {
        return (Connection) new FencedObject(db, new Class<?>[] {Connection.class}, transactions, null, SqlKind.WORK).proxy;
    }

    static <T> T unwrap(Object wrapper, Class<T> type) throws SQLException {
        if (!type.isInstance(wrapper)) {
            throw FenceException.refused("the calls of a " + type.getName() + "; use `Fence.share` on a connection of the pool itself");
        }
        return type.cast(wrapper);
    }

    @Override
    public Object invoke(Object self, Method method, Object[] given) throws SQLException {
        Object[] arguments = given == null ? new Object[0] : given;
        return switch (method.getName()) {
            case "equals" -> self == arguments[0];
            case "hashCode" -> System.identityHashCode(self);
            case "unwrap" -> unwrap(self, (Class<?>) arguments[0]);
            case "isWrapperFor" -> ((Class<?>) arguments[0]).isInstance(self);
            // Other threads call these while a statement runs.
            case "cancel", "abort", "isClosed", "toString" -> call(method, arguments);
            default -> transactions.exclusively(() -> dispatch(method, arguments));
        };
    }

    private Object dispatch(Method method, Object[] arguments) throws SQLException {
        String name = method.getName();
        Transactions.Action action = () -> call(method, arguments);
        if (target instanceof Connection db) {
            SqlKind kind = name.startsWith("prepare") ? classify(arguments[0]) : SqlKind.WORK;
            return wrapResult(onConnection(db, name, arguments, action), method, arguments, kind);
        }
        Object result;
        if (target instanceof Statement) {
            result = onStatement(name, arguments, action);
        } else if (target instanceof ResultSet) {
            result = onResultSet(name, arguments, action);
        } else if (target instanceof Blob || target instanceof Clob) {
            result = onLargeObject(name, action);
        } else {
            result = transactions.pass(action);
        }
        return wrapResult(result, method, arguments, SqlKind.WORK);
    }

    private Object onConnection(Connection db, String name, Object[] arguments, Transactions.Action action) throws SQLException {
        return switch (name) {
            case "getAutoCommit" -> transactions.isAutoCommit();
            case "setAutoCommit" -> transactions.setAutoCommit((Boolean) arguments[0]);
            case "commit" -> transactions.end(SqlKind.COMMIT, action);
            case "rollback" -> arguments.length == 0
                    ? transactions.end(SqlKind.ROLLBACK, action)
                    : transactions.run(SqlKind.UNDO, action);
            case "setSavepoint", "releaseSavepoint" -> {
                // sqlite-jdbc would turn autocommit off.
                if (transactions.isAutoCommit()) {
                    throw FenceException.refused("a savepoint in autocommit mode; turn autocommit off first");
                }
                yield transactions.run(SqlKind.SAVEPOINT, action);
            }
            case "setCatalog" -> {
                if (transactions.dialect == Dialect.MYSQL && !String.valueOf(arguments[0]).equals(db.getCatalog())) {
                    throw FenceException.refused("another database on this connection; use a pool for each database");
                }
                yield transactions.pass(action);
            }
            case "close" -> transactions.close();
            default -> transactions.pass(action);
        };
    }

    private Object onStatement(String name, Object[] arguments, Transactions.Action action) throws SQLException {
        return switch (name) {
            case "executeBatch", "executeLargeBatch" -> transactions.runBatch(action);
            case "addBatch" -> {
                if (!kindOf(arguments).isPlain()) {
                    throw FenceException.refused("a batch that controls its transaction; send that statement by itself");
                }
                yield transactions.pass(action);
            }
            case "close", "getMoreResults" -> transactions.finishResult(action);
            default -> name.startsWith("execute")
                    ? transactions.execute((Statement) target, kindOf(arguments), action)
                    : bind(name, arguments, action);
        };
    }

    private Object onResultSet(String name, Object[] arguments, Transactions.Action action) throws SQLException {
        return switch (name) {
            case "insertRow", "updateRow", "deleteRow" -> transactions.run(SqlKind.WORK, action);
            case "close" -> transactions.finishResult(action);
            case "next" -> Boolean.TRUE.equals(transactions.pass(action)) ? Boolean.TRUE : transactions.finishResult(() -> false);
            default -> bind(name, arguments, action);
        };
    }

    private Object onLargeObject(String name, Transactions.Action action) throws SQLException {
        if (name.startsWith("set") && name.endsWith("Stream")) {
            throw FenceException.refused("a stream into a large object; use setBytes or setString");
        }
        return name.startsWith("set") || name.equals("truncate") ? transactions.run(SqlKind.WORK, action) : transactions.pass(action);
    }

    /** PostgreSQL's driver stores a large object as soon as it becomes a parameter. */
    private Object bind(String name, Object[] arguments, Transactions.Action action) throws SQLException {
        boolean stores = transactions.dialect == Dialect.POSTGRES && name.startsWith("set")
                && (name.endsWith("lob") || name.equals("setObject") && Arrays.stream(arguments).anyMatch(FencedObject::isLarge));
        return stores ? transactions.run(SqlKind.WORK, action) : transactions.pass(action);
    }

    private static boolean isLarge(Object value) {
        return value instanceof Blob || value instanceof Clob || value instanceof InputStream;
    }

    private SqlKind kindOf(Object[] arguments) throws SQLException {
        return arguments.length == 0 ? prepared : classify(arguments[0]);
    }

    private SqlKind classify(Object sql) throws SQLException {
        SqlKind kind = SqlKind.of(String.valueOf(sql), transactions.dialect);
        if (kind == SqlKind.REFUSED) {
            throw FenceException.refused("this SQL, because it could end its transaction and write afterwards; "
                    + "send one statement at a time, and run DDL and procedures of MySQL on the pool itself");
        }
        return kind;
    }

    private Object wrapResult(Object result, Method method, Object[] arguments, SqlKind kind) throws SQLException {
        Class<?> declared = method.getReturnType();
        if (result == null || !declared.isInterface() && declared != Object.class) {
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
        Class<?>[] types = WRAPPED.stream().filter(type -> type.isInstance(result)).toArray(Class<?>[]::new);
        if (types.length == 0) {
            return result;
        }
        Object wrapped = new FencedObject(result, types, transactions, this, kind).proxy;
        // getObject can ask for a class of the driver.
        return arguments.length == 2 && arguments[1] instanceof Class<?> wanted ? unwrap(wrapped, wanted) : wrapped;
    }

    private Object call(Method method, Object[] arguments) throws SQLException {
        Object[] plain = arguments.clone();
        for (int index = 0; index < plain.length; index++) {
            if (plain[index] instanceof Proxy && Proxy.getInvocationHandler(plain[index]) instanceof FencedObject fenced) {
                plain[index] = fenced.target;
            }
        }
        try {
            return method.invoke(target, plain);
        } catch (IllegalAccessException impossible) {
            throw new IllegalStateException(impossible);
        } catch (InvocationTargetException failure) {
            if (failure.getCause() instanceof RuntimeException unchecked) {
                throw unchecked;
            }
            if (failure.getCause() instanceof Error fatal) {
                throw fatal;
            }
            throw failure.getCause() instanceof SQLException error ? error : new SQLException(failure.getCause());
        }
    }
}
