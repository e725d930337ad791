package palisade;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.HexFormat;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;
import java.util.concurrent.ThreadLocalRandom;

/** The trigger that protects a table against one kind of write. All clients use the same body and the same form of name. */
record MysqlTrigger(Connection db, String table, String event) {
    private static final String LIST = "SELECT CAST(trigger_name AS char), CAST(action_statement AS char) "
            + "FROM information_schema.triggers WHERE event_object_schema = database() AND event_object_table = ?";

    /** Creates the new trigger before it drops earlier ones. Otherwise a stale write could pass in between. */
    void set(String cluster, String lock) throws SQLException {
        String literal = "X'" + Store.hex(lock) + "'";
        Map<String, String> earlier = listBodies();
        // MySQL shows a body without the character set of its literal.
        Optional<String> kept = earlier.keySet().stream()
                .filter(name -> earlier.get(name).contains("('" + cluster + "',") && earlier.get(name).contains(literal))
                .findFirst();
        if (kept.isPresent()) {
            earlier.remove(kept.get());
        } else {
            create("CALL palisade_require('" + cluster + "', _utf8mb4 " + literal + ")");
        }
        for (String name : earlier.keySet()) {
            Store.execute(db, "DROP TRIGGER IF EXISTS " + name);
        }
    }

    /** Sorts by name, so that all workers keep the same trigger. */
    private Map<String, String> listBodies() throws SQLException {
        var bodies = new TreeMap<String, String>();
        try (var statement = db.prepareStatement(LIST)) {
            statement.setString(1, table);
            var rows = statement.executeQuery();
            while (rows.next()) {
                bodies.put(rows.getString(1), rows.getString(2));
            }
        }
        bodies.keySet().removeIf(name -> !name.matches("palisade_" + event + "_[0-9a-f]{16}"));
        return bodies;
    }

    private void create(String body) throws SQLException {
        // Trigger names are unique in a database, and a renamed table keeps its triggers. So the name can't depend on the table.
        String name = "palisade_" + event + "_" + HexFormat.of().toHexDigits(ThreadLocalRandom.current().nextLong());
        Store.execute(db, "CREATE TRIGGER " + name + " BEFORE " + event + " ON `" + table.replace("`", "``") + "` FOR EACH ROW " + body);
    }
}
