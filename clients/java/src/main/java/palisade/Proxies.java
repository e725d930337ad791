package palisade;

import java.lang.reflect.Constructor;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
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

    /** Has the constructor of the proxy for each class of a driver, or null. Looking it up for each statement would be slow. */
    private static final ClassValue<Constructor<?>> CONSTRUCTORS = new ClassValue<>() {
        @Override
        protected Constructor<?> computeValue(Class<?> type) {
            Class<?>[] interfaces = fencedInterfaces(type).distinct().toArray(Class<?>[]::new);
            if (interfaces.length == 0) {
                return null;
            }
            Object sample = Proxy.newProxyInstance(type.getClassLoader(), interfaces, (self, method, arguments) -> null);
            Constructor<?> constructor = sample.getClass().getConstructors()[0];
            constructor.trySetAccessible();
            return constructor;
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
        return CONSTRUCTORS.get(target.getClass()) != null;
    }

    static Object create(Object target, InvocationHandler handler) {
        try {
            return CONSTRUCTORS.get(target.getClass()).newInstance(handler);
        } catch (ReflectiveOperationException inaccessible) {
            // A named module of a driver may not export its interfaces.
            Class<?> type = CONSTRUCTORS.get(target.getClass()).getDeclaringClass();
            return Proxy.newProxyInstance(type.getClassLoader(), type.getInterfaces(), handler);
        }
    }

    @SuppressWarnings("deprecation")
    static Object invoke(Object target, Method method, Object[] arguments) throws SQLException {
        // Otherwise each call would search the stack for its caller.
        if (!method.isAccessible()) {
            method.trySetAccessible();
        }
        return reflect(() -> method.invoke(target, arguments));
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
