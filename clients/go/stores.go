// This file has the SQL of the fence's calls, which differs between the databases.

package palisade

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"palisade.example/palisade/internal/bridge"
)

type store string

const (
	postgres store = "postgres"
	mysql    store = "mysql"
	sqlite   store = "sqlite"
)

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

func sqlState(err error) string {
	var coded interface{ SQLState() string }
	if errors.As(err, &coded) {
		return coded.SQLState()
	}
	return ""
}
