// This file follows the transactions of one borrowed connection, and checks the token before their first work. Start with prepare.

package palisade

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
)

// transactionState is what the wrapper knows about a transaction. The zero value means that none is open.
type transactionState struct {
	isOpen bool
	// isLone is set if the wrapper has begun the transaction for one statement.
	isLone    bool
	isChecked bool
	// wasReadOnly is set once PostgreSQL has skipped a check.
	wasReadOnly bool
	// hasFailed is set after an error, until the next check. The database may have rolled back.
	hasFailed bool
	// rejection is the error of a check that found the token stale.
	rejection error
}

// A fencedConn borrows a connection of the base pool from its first use until it is closed. database/sql serializes its calls.
type fencedConn struct {
	*connector
	// base and guard are nil until the first use.
	base  *sql.Conn
	guard *guard
	tx    transactionState
	// openQueries counts the queries whose rows haven't ended.
	openQueries int
}

var errBusy = refuse("the connection still has open rows; close them first")

// isBusy reports whether open rows block the connection. Only SQLite can run statements meanwhile, but they can't commit alone.
func (c *fencedConn) isBusy() bool { return c.tx.isLone || c.openQueries > 0 && c.store != sqlite }

// start borrows a connection if necessary, and runs its first step. A pool can have dead connections, which this skips.
func (c *fencedConn) start(ctx context.Context, step func() error) error {
	if c.isBusy() {
		return errBusy
	}
	if c.base != nil {
		return step()
	}
	for spare := -1; ; spare-- {
		err := c.borrow(ctx)
		if err == nil {
			err = step()
		}
		if !errors.Is(err, driver.ErrBadConn) || spare == 0 {
			return err
		}
		if c.Close(); spare < 0 {
			spare = c.pool.Stats().Idle + 2
		}
	}
}

func (c *fencedConn) borrow(ctx context.Context) error {
	base, err := c.pool.Conn(ctx)
	if err != nil {
		return err
	}
	c.guard, err = c.claimer.guard(ctx, func(g *guard) error { return g.claimAndCommit(ctx, base) })
	if err != nil {
		_ = base.Close()
		return err
	}
	c.base = base
	return nil
}

// Close gives the connection back to the base pool, without a transaction.
func (c *fencedConn) Close() error {
	if c.base != nil {
		c.abort()
		// This only fails if the base pool has discarded the connection already.
		_ = c.base.Close()
		c.base = nil
	}
	return nil
}

func (c *fencedConn) abort() {
	if c.tx.isOpen {
		rollBack(c.base)
	}
	c.tx = transactionState{}
}

func (c *fencedConn) begin(ctx context.Context, options sql.TxOptions) error {
	if c.tx.isOpen {
		return refuse("the connection already has an open transaction")
	}
	return c.start(ctx, func() error {
		c.tx.isOpen = true
		err := c.store.begin(ctx, c.base, options)
		if err != nil {
			c.abort()
		}
		return err
	})
}

// prepare makes the connection ready for a statement. If it succeeds, the caller runs the statement, and then calls finish.
func (c *fencedConn) prepare(ctx context.Context, text string) (statementKind, error) {
	kind := c.store.classify(text)
	switch {
	case kind == refusedKind:
		return kind, refuseText()
	case c.isBusy():
		return kind, errBusy
	case kind == savepointKind && !c.tx.isOpen:
		return kind, refuse("a savepoint needs an open transaction")
	case (kind == endKind || kind == chainKind) && c.tx.isOpen:
		if c.store.isCommit(text) {
			return kind, c.prepareCommit(ctx)
		}
		return kind, nil
	case (kind == undoKind || kind == savepointKind) && c.tx.isOpen:
		return kind, c.requireOpen(ctx)
	case kind == endKind && c.base != nil:
		return kind, nil
	}
	if err := requireHeld(c.claimer.hold); err != nil {
		return kind, err
	}
	if kind == workKind {
		return kind, c.prepareWork(ctx)
	}
	return kind, c.start(ctx, func() error { return nil })
}

func (c *fencedConn) prepareWork(ctx context.Context) error {
	if c.tx.isOpen {
		return c.check(ctx)
	}
	if err := c.begin(ctx, sql.TxOptions{}); err != nil {
		return err
	}
	c.tx.isLone = true
	err := c.check(ctx)
	if err != nil {
		c.abort()
	}
	return err
}

// prepareCommit keeps a commit from succeeding after the database has rolled back, or with an unchecked write.
func (c *fencedConn) prepareCommit(ctx context.Context) error {
	err := c.tx.rejection
	if err == nil && c.tx.hasFailed {
		err = c.check(ctx)
	}
	if err == nil && c.tx.wasReadOnly && !c.tx.isChecked {
		err = c.guard.checkLateWrite(ctx, c.base)
	}
	if err != nil {
		c.abort()
	}
	return withoutRetry(err)
}

// requireOpen fails if SQLite has rolled back after an error. Its check would pass outside a transaction too.
func (c *fencedConn) requireOpen(ctx context.Context) error {
	if c.store == sqlite && c.tx.hasFailed {
		return c.store.requireTransaction(ctx, c.base)
	}
	return nil
}

func (c *fencedConn) check(ctx context.Context) (err error) {
	if c.tx.rejection != nil || c.tx.isChecked {
		return c.tx.rejection
	}
	if err = c.requireOpen(ctx); err != nil {
		return err
	}
	c.tx.isChecked, err = c.guard.check(ctx, c.base)
	c.tx.hasFailed = err != nil
	c.tx.wasReadOnly = c.tx.wasReadOnly || err == nil && !c.tx.isChecked
	if isStale(err) {
		c.tx.rejection = err
	}
	return err
}

// finish records the outcome of a statement, and ends the transaction of a lone one. It returns the error for the caller.
func (c *fencedConn) finish(ctx context.Context, kind statementKind, err error) error {
	switch {
	case c.tx.isLone && err == nil:
		return c.finish(ctx, endKind, c.commitLone(ctx))
	case err != nil && (kind == endKind || kind == chainKind), err != nil && kind == beginKind && !c.tx.isOpen:
		// Now it is unknown whether a transaction is open.
		c.tx.isOpen = true
		c.abort()
		if kind != beginKind {
			return withoutRetry(err)
		}
	case c.tx.isLone:
		c.abort()
	case err != nil:
		c.tx.isChecked = false
		c.tx.hasFailed = c.tx.isOpen
	case kind == endKind:
		c.tx = transactionState{}
	case kind == chainKind:
		c.tx = transactionState{isOpen: true}
	case kind == beginKind:
		c.tx = transactionState{isOpen: true, wasReadOnly: c.tx.wasReadOnly, rejection: c.tx.rejection}
	case kind == undoKind:
		c.tx.isChecked = false
		c.tx.hasFailed = false
	}
	return err
}

func (c *fencedConn) commitLone(ctx context.Context) error {
	c.tx.isLone = false
	if err := c.prepareCommit(ctx); err != nil {
		return err
	}
	return execAll(ctx, c.base, "COMMIT")
}

// withoutRetry hides driver.ErrBadConn. database/sql would repeat the statement, although its commit may have succeeded.
func withoutRetry(err error) error {
	if errors.Is(err, driver.ErrBadConn) {
		return fmt.Errorf("the connection broke during the commit, which may have succeeded: %v", err)
	}
	return err
}
