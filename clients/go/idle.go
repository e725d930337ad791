// This file turns off the idle timeout that the fence's SQL sets in MariaDB. Otherwise, it would end the slow transactions of code
// that uses the same connection without a lock.

package palisade

import (
	"context"

	"palisade.example/palisade/internal/bridge"
)

// restoreTimeoutText does nothing in MySQL, with older SQL, and if the program has its own timeout.
const restoreTimeoutText = "SET /*M! SESSION idle_write_transaction_timeout = CAST(IF(@palisade_set_timeout AND " +
	"@@idle_write_transaction_timeout = 30, 0, @@idle_write_transaction_timeout) AS UNSIGNED), */ @palisade_set_timeout = NULL"

// restoreTimeout discards the connection if it fails. An error would make the caller think that its commit has failed.
func (s store) restoreTimeout(conn bridge.Link) {
	if s != mysql {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), rollbackWait)
	defer cancel()
	if execAll(ctx, conn, restoreTimeoutText) != nil {
		conn.Discard()
	}
}

// restoreTimeout waits for the end of a fenced transaction, because the timeout limits a holder that freezes in it.
func (g *gate) restoreTimeout() {
	if g.mayHaveTimeout && len(g.tx.uses) == 0 {
		g.mayHaveTimeout = false
		g.store.restoreTimeout(g.link)
	}
}
