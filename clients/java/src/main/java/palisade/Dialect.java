package palisade;

/** The kinds of databases that have a fence. */
enum Dialect {
    POSTGRES("postgres"),
    MYSQL("mysql"),
    SQLITE("sqlite");

    /** Names the file with the SQL, and the resource in reports. */
    final String label;

    Dialect(String label) {
        this.label = label;
    }
}
