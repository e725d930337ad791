package palisade;

import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.Properties;
import java.util.concurrent.atomic.AtomicBoolean;
import org.springframework.jdbc.datasource.DriverManagerDataSource;

/** Opens MySQL connections on which the removal of the token can fail while the connection survives. */
final class RemovalSpoiler extends DriverManagerDataSource {
    /** The connection on which a removal has last failed, or null. */
    volatile Connection spoiled;
    private final AtomicBoolean isDue = new AtomicBoolean();

    RemovalSpoiler(String url) {
        super(url);
    }

    void spoilNext() {
        isDue.set(true);
    }

    @Override
    protected Connection getConnectionFromDriver(Properties properties) throws SQLException {
        Connection db = super.getConnectionFromDriver(properties);
        return proxy(Connection.class, (self, method, arguments) -> {
            Object result = call(db, method, arguments);
            return method.getName().equals("createStatement") ? watch(db, (Statement) result) : result;
        });
    }

    private Statement watch(Connection db, Statement statement) {
        return proxy(Statement.class, (self, method, arguments) -> {
            boolean isRemoval = method.getName().equals("execute") && arguments[0].toString().contains("@palisade_writer = uuid()");
            if (isRemoval && isDue.getAndSet(false)) {
                spoiled = db;
                return statement.execute("SELECT no_such_function()");
            }
            return call(statement, method, arguments);
        });
    }

    private static <T> T proxy(Class<T> type, InvocationHandler handler) {
        return type.cast(Proxy.newProxyInstance(type.getClassLoader(), new Class<?>[] {type}, handler));
    }

    private static Object call(Object target, Method method, Object[] arguments) throws Throwable {
        try {
            return method.invoke(target, arguments);
        } catch (InvocationTargetException thrown) {
            throw thrown.getCause();
        }
    }
}
