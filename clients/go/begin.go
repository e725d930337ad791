// This file begins and ends transactions in each database, and finds out whether one is open.

package palisade

import (
	"context"
	"database/sql"
	"strings"
	"time"

	"palisade.example/palisade/internal/bridge"
)

// rollbackWait limits a rollback. It can't use the caller's context, which may have ended.
const rollbackWait = 5 * time.Second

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

// beginClaim begins the transaction of a claim. MySQL's claim can end the sessions of earlier holders only outside one.
func (s store) beginClaim(ctx context.Context, db Execer) error {
	switch s {
	case postgres:
		// READ WRITE would be an error on a standby, so finishClaim asks for it only where it is needed.
		return execAll(ctx, db, "BEGIN ISOLATION LEVEL READ COMMITTED")
	case sqlite:
		return execAll(ctx, db, "BEGIN")
	}
	return nil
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
