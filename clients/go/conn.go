// This file has the connections, transactions and statements of a wrapped pool of database/sql. They pass each call through a gate.

package palisade

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"strings"
)

type fencedConn struct {
	base *driverLink
	gate gate
	// release is nil after Close.
	release func() error
	// isBorrowed is set if the connection goes back to another pool after each use.
	isBorrowed bool
	// calls counts the statements since the connection has left the pool.
	calls int
}

// newConn merges two wrappers of one connection. Otherwise the inner one would take the SQL of the outer one for work.
func newConn(base driver.Conn, b *binding, others *spares, release func() error) *fencedConn {
	c := &fencedConn{base: &driverLink{Conn: base}, release: release}
	bindings := []*binding{b}
	if inner, isWrapped := base.(*fencedConn); isWrapped {
		c.base = inner.base
		c.isBorrowed = inner.isBorrowed
		bindings = append(bindings, inner.gate.bindings...)
	}
	c.gate = gate{wrapping: wrapping{store: b.fence.store, bindings: bindings, spares: others}, link: c.base}
	listenInTests(b.fence.store, c.base)
	return c
}

func (c *fencedConn) Close() error {
	release := c.release
	if release == nil {
		return nil
	}
	c.release = nil
	if c.isBorrowed && c.gate.tx.isOpen {
		c.gate.abort()
	}
	if c.isBorrowed {
		c.gate.restoreSession()
	}
	defer c.gate.Forget()
	return release()
}

// IsValid runs when the connection returns to the pool. The next caller must not inherit a hold from a closed sql.Conn. But a program
// with one connection can send BEGIN, its work and COMMIT to the pool, one call at a time.
func (c *fencedConn) IsValid() bool {
	if len(c.gate.tx.uses) > 0 && c.calls > 1 {
		c.gate.abort()
	}
	c.calls = 0
	c.gate.restoreSession()
	base, canTell := c.base.Conn.(driver.Validator)
	return !c.isBorrowed && !c.base.isBroken && (!canTell || base.IsValid())
}

func (c *fencedConn) ResetSession(ctx context.Context) error {
	if base, canReset := c.base.Conn.(driver.SessionResetter); canReset {
		return base.ResetSession(ctx)
	}
	return nil
}

func (c *fencedConn) CheckNamedValue(value *driver.NamedValue) error {
	if base, canCheck := c.base.Conn.(driver.NamedValueChecker); canCheck {
		return base.CheckNamedValue(value)
	}
	return driver.ErrSkip
}

func (c *fencedConn) Ping(ctx context.Context) error {
	if c.gate.isBusy() {
		return errBusy
	}
	if c.isBorrowed && !c.gate.tx.isOpen {
		if err := c.gate.claimHere(ctx); err != nil && err != errReplica {
			return err
		}
	}
	if base, canPing := c.base.Conn.(driver.Pinger); canPing {
		return c.base.note(base.Ping(ctx))
	}
	return nil
}

func (c *fencedConn) Begin() (driver.Tx, error) {
	return c.BeginTx(context.Background(), driver.TxOptions{})
}

func (c *fencedConn) BeginTx(ctx context.Context, options driver.TxOptions) (driver.Tx, error) {
	if len(c.gate.tx.uses) > 0 {
		return nil, refuse("the connection already has an open transaction")
	}
	text := "BEGIN"
	if options.ReadOnly {
		text = "START TRANSACTION READ ONLY"
	}
	leave, err := c.gate.enter(ctx, statement{text, beginKind})
	if err != nil {
		return nil, err
	}
	if c.isBorrowed {
		wanted := sql.TxOptions{Isolation: sql.IsolationLevel(options.Isolation), ReadOnly: options.ReadOnly}
		return textTx{c}, leave(c.gate.store.begin(ctx, c.base, wanted))
	}
	base, err := c.base.begin(ctx, options)
	return driverTx{c, base}, leave(err)
}

type driverTx struct {
	conn *fencedConn
	base driver.Tx
}

func (t driverTx) Commit() error {
	commit := func() error { return t.conn.base.note(t.base.Commit()) }
	return t.conn.gate.Commit(context.Background(), commit, t.Rollback)
}

func (t driverTx) Rollback() error {
	err := t.base.Rollback()
	if err != nil {
		// The transaction may still be open, for example if the driver has used its canceled context.
		rollBack(t.conn.base)
	}
	t.conn.gate.Forget()
	return err
}

// A textTx is a transaction of a borrowed connection. A driver would close that connection when the transaction's context ends.
type textTx struct{ conn *fencedConn }

func (t textTx) Commit() error {
	_, err := t.conn.ExecContext(context.Background(), "COMMIT", nil)
	return err
}

func (t textTx) Rollback() error {
	t.conn.gate.abort()
	return nil
}

func (c *fencedConn) ExecContext(ctx context.Context, text string, args []driver.NamedValue) (driver.Result, error) {
	return (&fencedStmt{conn: c, text: text}).ExecContext(ctx, args)
}

func (c *fencedConn) QueryContext(ctx context.Context, text string, args []driver.NamedValue) (driver.Rows, error) {
	return (&fencedStmt{conn: c, text: text}).QueryContext(ctx, args)
}

func (c *fencedConn) Prepare(text string) (driver.Stmt, error) {
	return c.PrepareContext(context.Background(), text)
}

func (c *fencedConn) PrepareContext(ctx context.Context, text string) (driver.Stmt, error) {
	stmt := &fencedStmt{conn: c, text: text}
	prepare := func() (err error) {
		stmt.prepared, err = c.base.prepare(ctx, text)
		return err
	}
	switch {
	case c.isBorrowed && c.gate.store.classify(text) == refusedKind:
		return nil, refuseText()
	case c.isBorrowed && !c.gate.tx.isOpen:
		// Each execution can get another connection.
		return stmt, nil
	case c.gate.isBusy():
		return nil, errBusy
	case c.gate.store == postgres && c.gate.tx.isOpen && (isOrdinary(text) || postgres.classify(text) == workKind):
		// This takes the snapshot, and lib/pq starts a COPY when it is prepared.
		stmt.isUncheckedCopy = !c.gate.isFenced(ctx) && len(text) >= 4 && strings.EqualFold(text[:4], "COPY")
		return stmt, c.gate.run(ctx, text, prepare)
	}
	return stmt, prepare()
}

type fencedStmt struct {
	conn *fencedConn
	text string
	// prepared is nil if each execution sends the text.
	prepared driver.Stmt
	// isUncheckedCopy is set for a COPY that was prepared in a transaction without a hold.
	isUncheckedCopy bool
}

func (s *fencedStmt) NumInput() int {
	if s.prepared == nil {
		return -1
	}
	return s.prepared.NumInput()
}

func (s *fencedStmt) CheckNamedValue(value *driver.NamedValue) error {
	if base, canCheck := s.prepared.(driver.NamedValueChecker); canCheck {
		return base.CheckNamedValue(value)
	}
	return s.conn.CheckNamedValue(value)
}

func (s *fencedStmt) Close() error {
	if s.prepared == nil {
		return nil
	}
	err := s.prepared.Close()
	if err != nil {
		// lib/pq ends a COPY here.
		s.conn.gate.noteFailure()
	}
	return err
}

func (s *fencedStmt) Exec(args []driver.Value) (driver.Result, error) {
	return s.ExecContext(context.Background(), toNamed(args))
}

func (s *fencedStmt) Query(args []driver.Value) (driver.Rows, error) {
	return s.QueryContext(context.Background(), toNamed(args))
}

func (s *fencedStmt) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	if s.isUncheckedCopy && s.conn.gate.isFenced(ctx) {
		return nil, refuse("this COPY has begun without a hold; prepare it with the context from Attach")
	}
	s.conn.calls++
	leave, err := s.conn.gate.Enter(ctx, s.text)
	if err != nil {
		return nil, err
	}
	result, err := s.conn.base.exec(ctx, s.prepared, s.text, args)
	return result, leave(err)
}

func (s *fencedStmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	c := s.conn
	c.calls++
	leave, err := c.gate.Enter(ctx, s.text)
	if err != nil {
		return nil, err
	}
	if !c.gate.isFenced(ctx) {
		// The program gets the driver's own rows, so the gate doesn't learn whether a BEGIN or COMMIT fails while they are read.
		wasOpen := c.gate.tx.isOpen
		rows, err := c.base.queryOrSkip(ctx, s.prepared, s.text, args)
		err = leave(err)
		c.gate.isUnsure = c.gate.isUnsure || wasOpen != c.gate.tx.isOpen
		return rows, err
	}
	rows, closeRows, err := c.base.query(ctx, s.prepared, s.text, args)
	if err != nil {
		return nil, leave(err)
	}
	return newFencedRows(rows, c.gate.tx.isLone, func(err error) error {
		if closing := closeRows(); err == nil {
			err = closing
		}
		return leave(c.base.note(err))
	})
}
