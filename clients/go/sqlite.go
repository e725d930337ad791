// This file makes sure that the commits of SQLite survive a power failure.

package palisade

import (
	"context"
	"fmt"
	"strings"

	"palisade.example/palisade/internal/bridge"
)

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
