// This file has the SQL that differs between the databases, and installs the files in the folder sql.

package palisade

import (
	"context"
	"database/sql"
	"embed"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"palisade.example/palisade/internal/bridge"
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

// Install creates the high-water marks and their functions. Call it when you set up the database, and after
// an upgrade of Palisade. It keeps existing marks.
func (f *Fence) Install(ctx context.Context, pool *sql.DB) error {
	ctx = outsideBlocks(ctx)
	conn, err := pool.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	if f.store == sqlite {
		return installSQLite(ctx, pooledLink{conn}, f.Schema())
	}
	return execAll(ctx, conn, f.installation()...)
}

func (f *Fence) installation() []string {
	if f.store != mysql {
		return []string{f.Schema()}
	}
	_, body, _ := strings.Cut(f.Schema(), "DELIMITER //")
	statements := strings.Split(body, "//\n")
	return statements[:len(statements)-1]
}

func installSQLite(ctx context.Context, conn bridge.Link, schema string) error {
	defer rollBack(conn)
	if err := execAll(ctx, conn, "BEGIN IMMEDIATE"); err != nil {
		return err
	}
	if count, err := conn.QueryText(ctx, "SELECT count(*) FROM sqlite_master WHERE name = 'palisade_marks'"); count != "0" {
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

type rowReader interface {
	QueryRowContext(context.Context, string, ...any) *sql.Row
}

func queryText(ctx context.Context, db Execer, query string) (text string, err error) {
	switch reader := db.(type) {
	case bridge.Link:
		return reader.QueryText(ctx, query)
	case rowReader:
		err = reader.QueryRowContext(ctx, query).Scan(&text)
		return text, err
	}
	return "", badArgument("a fence for SQLite or MySQL needs a *sql.Tx or a *sql.Conn, but got a %T", db)
}

// plainText needs no hex, which PostgreSQL would decode in each check.
var plainText = regexp.MustCompile(`^[\w./-]+$`)

// literal returns SQL for a text, whose meaning doesn't depend on the settings for backslashes and character sets.
func (s store) literal(text string) string {
	switch s {
	case postgres:
		if !plainText.MatchString(text) {
			return fmt.Sprintf("convert_from(decode('%x', 'hex'), 'UTF8')", text)
		}
	case mysql:
		return fmt.Sprintf("_utf8mb4 X'%x'", text)
	}
	return "'" + strings.ReplaceAll(text, "'", "''") + "'"
}

// schemaPrefix is SQL for the quoted schema of PostgreSQL's functions and a dot, or for an empty text if there are none.
const schemaPrefix = `coalesce((
	SELECT coalesce(to_regnamespace(substring(v.prosrc, '/[*] in (.*) [*]/')), n.oid::regnamespace)::text
	FROM pg_catalog.pg_proc AS f JOIN pg_catalog.pg_namespace AS n ON n.oid = f.pronamespace
	LEFT JOIN pg_catalog.pg_proc AS v ON v.proname = 'palisade_version' AND v.pronamespace = n.oid
	WHERE f.proname = 'palisade_claim' AND has_schema_privilege(n.oid, 'USAGE')
		AND (pg_function_is_visible(f.oid) OR nspname ~ '^(palisade(_[0-9]+)?|public)$')
	ORDER BY pg_function_is_visible(f.oid) DESC, f.oid LIMIT 1) || '.', '')`

// callInAnySchema lets PostgreSQL look up the schema. An Execer returns no rows, and doesn't say to which database it belongs.
func callInAnySchema(function, arguments string) string {
	const format = `DO $do$ BEGIN
		IF to_regproc('palisade_%[1]s') IS NOT NULL THEN PERFORM palisade_%[1]s(%[2]s);
		ELSE EXECUTE 'SELECT ' || %[3]s || $call$palisade_%[1]s(%[2]s)$call$;
		END IF;
	END $do$`
	return fmt.Sprintf(format, function, arguments, schemaPrefix)
}

// call returns the SQL for claim, share or admit. prefix is the value of schemaPrefix, or nil if it is unknown.
func (s store) call(prefix *string, function, arguments string) string {
	switch s {
	case postgres:
		if prefix == nil {
			return callInAnySchema(function, arguments)
		}
		return "SELECT " + *prefix + "palisade_" + function + "(" + arguments + ")"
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
func rollBack(conn bridge.Link) {
	ctx, cancel := context.WithTimeout(context.Background(), rollbackWait)
	defer cancel()
	if err := execAll(ctx, conn, "ROLLBACK"); err != nil && !strings.Contains(err.Error(), "no transaction is active") {
		conn.Discard()
	}
}

// requireTransaction fails unless a transaction is open. MySQL's procedures find that out by themselves.
func (s store) requireTransaction(ctx context.Context, db Execer) error {
	if s == mysql {
		return nil
	}
	isOpen, err := s.isInTransaction(ctx, db)
	if err == nil && !isOpen {
		return noTransaction()
	}
	return err
}

func (s store) isInTransaction(ctx context.Context, db Execer) (bool, error) {
	if s == sqlite {
		err := execAll(ctx, db, "BEGIN", "ROLLBACK")
		if err != nil && strings.Contains(err.Error(), "within a transaction") {
			return true, nil
		}
		return false, err
	}
	const noneActive, hasFailed, noSavepoint = "25P01", "25P02", "1305"
	err := execAll(ctx, db, "SAVEPOINT palisade", "RELEASE SAVEPOINT palisade")
	switch {
	case err == nil, sqlState(err) == hasFailed:
		return true, nil
	case sqlState(err) == noneActive, s == mysql && strings.Contains(err.Error(), noSavepoint):
		return false, nil
	}
	return false, err
}

func sqlState(err error) string {
	var coded interface{ SQLState() string }
	if errors.As(err, &coded) {
		return coded.SQLState()
	}
	return ""
}

// strengthenSQLite makes the commits of a connection durable until restore is called. Some drivers have a weaker default.
func strengthenSQLite(ctx context.Context, conn bridge.Link) (restore func(), _ error) {
	synchronous, err := conn.QueryText(ctx, "PRAGMA synchronous")
	if err != nil {
		return nil, err
	}
	fullSync, err := conn.QueryText(ctx, "PRAGMA fullfsync")
	if err != nil {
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
	const query = `SELECT iif(file = '', '', synchronous || ' ' || journal_mode)
		FROM pragma_synchronous, pragma_journal_mode, pragma_database_list WHERE name = 'main'`
	const full, extra = "2", "3"
	found, err := queryText(ctx, db, query)
	if err != nil || found == "" {
		return err
	}
	synchronous, journal, _ := strings.Cut(found, " ")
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
