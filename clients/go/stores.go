// This file has the SQL that differs between the databases, and installs the files in the folder sql.

package palisade

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"embed"
	"fmt"
	"strings"
	"time"
)

type store string

const (
	postgres store = "postgres"
	mysql    store = "mysql"
	sqlite   store = "sqlite"
	// rollbackWait limits a rollback. It can't use the caller's context, which may have ended.
	rollbackWait = 5 * time.Second
)

//go:embed sql/*.sql
var schemas embed.FS

// Schema returns the SQL that [Fence.Install] runs, for your own migrations. That of MySQL uses DELIMITER.
func (f *Fence) Schema() string {
	schema, _ := schemas.ReadFile("sql/" + string(f.store) + ".sql")
	return string(schema)
}

// Install creates the high-water marks and their functions in an unwrapped pool. Call it when you set up the database, and after
// an upgrade of Palisade. It keeps existing marks.
func (f *Fence) Install(ctx context.Context, pool *sql.DB) error {
	conn, err := pool.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	switch f.store {
	case mysql:
		_, body, _ := strings.Cut(f.Schema(), "DELIMITER //")
		statements := strings.Split(body, "//\n")
		return execAll(ctx, conn, statements[:len(statements)-1]...)
	case sqlite:
		return installSQLite(ctx, conn, f.Schema())
	}
	return execAll(ctx, conn, f.Schema())
}

func installSQLite(ctx context.Context, conn *sql.Conn, schema string) error {
	defer rollBack(conn)
	if err := execAll(ctx, conn, "BEGIN IMMEDIATE"); err != nil {
		return err
	}
	var exists bool
	if err := scanRow(ctx, conn, "SELECT count(*) FROM sqlite_master WHERE name = 'palisade_marks'", &exists); err != nil || exists {
		return err
	}
	return execAll(ctx, conn, schema, "COMMIT")
}

func execAll(ctx context.Context, db Execer, statements ...string) error {
	for _, statement := range statements {
		if _, err := db.ExecContext(ctx, statement); err != nil {
			return err
		}
	}
	return nil
}

func scanRow(ctx context.Context, db Execer, query string, into ...any) error {
	reader, canRead := db.(interface {
		QueryRowContext(context.Context, string, ...any) *sql.Row
	})
	if !canRead {
		return badArgument("a fence for SQLite needs a *sql.Tx or a *sql.Conn, but got a %T", db)
	}
	return reader.QueryRowContext(ctx, query).Scan(into...)
}

// literal returns SQL for a text, whose meaning doesn't depend on the settings for backslashes and character sets.
func (s store) literal(text string) string {
	switch s {
	case postgres:
		return fmt.Sprintf("convert_from(decode('%x', 'hex'), 'UTF8')", text)
	case mysql:
		return fmt.Sprintf("_utf8mb4 X'%x'", text)
	}
	return "'" + strings.ReplaceAll(text, "'", "''") + "'"
}

func (s store) call(function, arguments string) string {
	switch s {
	case postgres:
		return "SELECT palisade_" + function + "(" + arguments + ")"
	case mysql:
		return "CALL palisade_" + function + "(" + arguments + ")"
	}
	return "INSERT INTO palisade_admit (cluster, lock, slot, token) VALUES (" + arguments + ")"
}

var isolationLevels = map[sql.IsolationLevel]string{
	sql.LevelDefault:         "",
	sql.LevelReadUncommitted: " ISOLATION LEVEL READ UNCOMMITTED",
	sql.LevelReadCommitted:   " ISOLATION LEVEL READ COMMITTED",
	sql.LevelRepeatableRead:  " ISOLATION LEVEL REPEATABLE READ",
	sql.LevelSnapshot:        " ISOLATION LEVEL REPEATABLE READ",
	sql.LevelSerializable:    " ISOLATION LEVEL SERIALIZABLE",
}

// begin uses SQL instead of the driver's transactions, because a program can end a transaction with SQL too.
func (s store) begin(ctx context.Context, db Execer, options sql.TxOptions) error {
	level, isKnown := isolationLevels[options.Isolation]
	mode := ""
	if options.ReadOnly {
		mode = " READ ONLY"
	}
	switch {
	case !isKnown:
		return badArgument("%s has no isolation level %v", s, options.Isolation)
	case s == sqlite:
		return execAll(ctx, db, "BEGIN")
	case s == postgres:
		return execAll(ctx, db, "BEGIN"+level+mode)
	case level != "":
		return execAll(ctx, db, "SET TRANSACTION"+level, "START TRANSACTION"+mode)
	}
	return execAll(ctx, db, "START TRANSACTION"+mode)
}

// rollBack ends the transaction, if there is one. If that fails, it closes the connection, so that nobody inherits the transaction.
func rollBack(conn *sql.Conn) {
	ctx, cancel := context.WithTimeout(context.Background(), rollbackWait)
	defer cancel()
	if err := execAll(ctx, conn, "ROLLBACK"); err != nil && !strings.Contains(err.Error(), "no transaction is active") {
		_ = conn.Raw(func(any) error { return driver.ErrBadConn })
	}
}

// requireTransaction fails unless a transaction is open. MySQL's procedures find that out by themselves.
func (s store) requireTransaction(ctx context.Context, db Execer) error {
	switch s {
	case postgres:
		err := execAll(ctx, db, "SAVEPOINT palisade", "RELEASE palisade")
		if sqlState(err) == "25P01" {
			return noTransaction()
		}
		return err
	case sqlite:
		err := execAll(ctx, db, "BEGIN", "ROLLBACK")
		if err == nil {
			return noTransaction()
		} else if !strings.Contains(err.Error(), "within a transaction") {
			return err
		}
	}
	return nil
}

func sqlState(err error) string {
	if coded, hasCode := err.(interface{ SQLState() string }); hasCode {
		return coded.SQLState()
	}
	return ""
}

// strengthenSQLite makes the commits of a connection durable until restore is called. Some drivers have a weaker default.
func strengthenSQLite(ctx context.Context, conn *sql.Conn) (restore func(), _ error) {
	var synchronous, fullSync int
	if err := scanRow(ctx, conn, "PRAGMA synchronous", &synchronous); err != nil {
		return nil, err
	}
	if err := scanRow(ctx, conn, "PRAGMA fullfsync", &fullSync); err != nil {
		return nil, err
	}
	restore = func() {
		// If this fails, the connection is only slower.
		_ = execAll(context.Background(), conn, fmt.Sprint("PRAGMA synchronous = ", synchronous), fmt.Sprint("PRAGMA fullfsync = ", fullSync))
	}
	return restore, execAll(ctx, conn, "PRAGMA synchronous = EXTRA", "PRAGMA fullfsync = ON")
}

// requireDurableSQLite fails if a crash could undo the next commit. The marks of a database in memory live as long as its data.
func requireDurableSQLite(ctx context.Context, db Execer) error {
	const query = "SELECT synchronous, journal_mode, file FROM pragma_synchronous, pragma_journal_mode, pragma_database_list WHERE name = 'main'"
	const full, extra = 2, 3
	var synchronous int
	var journal, file string
	if err := scanRow(ctx, db, query, &synchronous, &journal, &file); err != nil || file == "" {
		return err
	}
	const risk = ", so a crash could lose the high-water mark"
	if journal == "off" || journal == "memory" {
		return cannotDecide("PRAGMA journal_mode is "+journal+risk, "Change this setting.")
	}
	// In the mode DELETE, a transaction commits by deleting its journal, and only EXTRA flushes that.
	if synchronous < full || synchronous < extra && journal == "delete" {
		return cannotDecide("PRAGMA synchronous is not EXTRA"+risk, "Set it for each connection, with go-sqlite3 by _sync=EXTRA.")
	}
	return nil
}
