import java.sql.DriverManager;

class Job {
    public static void main(String[] arguments) throws Exception {
        try (var db = DriverManager.getConnection(arguments[0]); var statement = db.createStatement()) {
            statement.execute("SELECT nextval('runs')");
            System.out.println("ready");
            statement.execute("SELECT wait_for_second_run()");
            statement.execute("UPDATE orders SET run = currval('runs')");
        }
    }
}
