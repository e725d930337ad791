package palisade;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Proxy;
import java.sql.SQLException;
import java.util.Arrays;
import java.util.Set;
import java.util.stream.Stream;

/** Creates proxies, and calls drivers by reflection. The client depends on no driver, so it knows their interfaces by name. */
final class Proxies {
    static final String PG_CONNECTION = "org.postgresql.core.BaseConnection";
    static final String PG_EXECUTOR = "org.postgresql.core.QueryExecutor";
    static final String PG_COPY = "org.postgresql.copy.";

    /** The interfaces that can write or lead back to the driver's connection, and whose calls {@link FencedObject} can check. */
    private static final Set<String> FENCED = Set.of("java.sql.Connection", "java.sql.Statement", "java.sql.PreparedStatement",
            "java.sql.CallableStatement", "java.sql.ResultSet", "java.sql.DatabaseMetaData", "java.sql.ResultSetMetaData",
            "java.sql.ParameterMetaData", "java.sql.Array", "java.sql.Blob", "java.sql.Clob", "java.sql.NClob",
            "org.postgresql.PGConnection", "org.postgresql.PGStatement", "org.postgresql.PGResultSetMetaData",
            PG_CONNECTION, PG_EXECUTOR, PG_COPY + "CopyIn", PG_COPY + "CopyOut", PG_COPY + "CopyDual");

    private static final ClassValue<Class<?>[]> INTERFACES = new ClassValue<>() {
        @Override
        protected Class<?>[] computeValue(Class<?> type) {
            return fencedInterfaces(type).distinct().toArray(Class<?>[]::new);
        }
    };

    interface Reflection {
        Object run() throws ReflectiveOperationException;
    }

    private Proxies() {}

    static boolean canFence(Class<?> type) {
        return FENCED.contains(type.getName());
    }

    static boolean needsProxy(Object target) {
        return INTERFACES.get(target.getClass()).length > 0;
    }

    static Object create(Object target, InvocationHandler handler) {
        return Proxy.newProxyInstance(target.getClass().getClassLoader(), INTERFACES.get(target.getClass()), handler);
    }

    /** Calls a public method without arguments. */
    static Object call(Object target, String method) throws SQLException {
        return reflect(() -> target.getClass().getMethod(method).invoke(target));
    }

    /** Throws what the driver has thrown. */
    static Object reflect(Reflection call) throws SQLException {
        try {
            return call.run();
        } catch (InvocationTargetException failure) {
            if (failure.getCause() instanceof RuntimeException unchecked) {
                throw unchecked;
            }
            if (failure.getCause() instanceof Error fatal) {
                throw fatal;
            }
            throw failure.getCause() instanceof SQLException error ? error : new SQLException(failure.getCause());
        } catch (ReflectiveOperationException missing) {
            throw FenceException.undecided("the fence does not support this version of the driver: " + missing, missing);
        }
    }

    private static Stream<Class<?>> fencedInterfaces(Class<?> type) {
        if (canFence(type)) {
            return Stream.of(type);
        }
        Stream<Class<?>> parents = Stream.concat(Arrays.stream(type.getInterfaces()), Stream.ofNullable(type.getSuperclass()));
        return parents.flatMap(Proxies::fencedInterfaces);
    }
}
