// This file prepares a MySQL or MariaDB connection for code without a lock. That code could otherwise write with the token of the
// last check, and MariaDB's idle timeout would end its slow transactions.

package palisade

import (
	"context"

	"palisade.example/palisade/internal/bridge"
)

// restoreSessionText turns off the idle timeout if the fence has set it. The new writer ID makes the triggers ignore earlier checks.
const restoreSessionText = "SET /*M! SESSION idle_write_transaction_timeout = CAST(IF(@palisade_set_timeout AND " +
	"@@idle_write_transaction_timeout = 30, 0, @@idle_write_transaction_timeout) AS UNSIGNED), */ " +
	"@palisade_set_timeout = NULL, @palisade_writer = uuid()"

// restoreSession discards the connection if it fails. An error would make the caller think that its commit has failed.
func (s store) restoreSession(conn bridge.Link) {
	if s != mysql {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), rollbackWait)
	defer cancel()
	if execAll(ctx, conn, restoreSessionText) != nil {
		conn.Discard()
	}
}

// restoreSession waits for the end of a fenced transaction, because the timeout limits a holder that freezes in it.
func (g *gate) restoreSession() {
	if g.mustRestore && len(g.tx.uses) == 0 {
		g.mustRestore = false
		g.store.restoreSession(g.link)
	}
}
