// This file is a driver for database/sql that passes statements on to another pool. transaction.go decides what happens around them.

package palisade

import (
	"context"
	"database/sql"
	"database/sql/driver"
)

// Connector wraps a pool for one hold:
//
//	db := sql.OpenDB(fence.Connector(pool, lock))
//
// db claims before its first statement, and checks the token in each transaction. It puts a lone statement into a transaction.
// The error for a statement that it can't check matches [ErrRefused].
//
// db borrows a connection only while it uses it, so many holds can share one pool. Closing db leaves the pool open.
func (f *Fence) Connector(pool *sql.DB, hold Hold) driver.Connector {
	return &connector{pool: pool, store: f.store, claimer: newClaimer(f, hold)}
}

type connector struct {
	pool    *sql.DB
	store   store
	claimer *claimer
}

func (c *connector) Connect(context.Context) (driver.Conn, error) {
	return &fencedConn{connector: c}, nil
}

// Driver doesn't return the base driver, whose connections would have no fence.
func (c *connector) Driver() driver.Driver { return c }

func (c *connector) Open(string) (driver.Conn, error) { return c.Connect(context.Background()) }

// IsValid makes database/sql close the connection after each use, which gives it back to the base pool.
func (c *fencedConn) IsValid() bool { return false }

// ResetSession must exist, or database/sql closes a sql.Conn when the context of its transaction ends.
func (c *fencedConn) ResetSession(context.Context) error { return nil }

// CheckNamedValue leaves the conversion of arguments to the base driver.
func (c *fencedConn) CheckNamedValue(*driver.NamedValue) error { return nil }

func (c *fencedConn) Ping(ctx context.Context) error {
	if err := requireHeld(c.claimer.hold); err != nil {
		return err
	}
	return c.start(ctx, func() error { return c.base.PingContext(ctx) })
}

func (c *fencedConn) Begin() (driver.Tx, error) {
	return c.BeginTx(context.Background(), driver.TxOptions{})
}

func (c *fencedConn) BeginTx(ctx context.Context, options driver.TxOptions) (driver.Tx, error) {
	if err := requireHeld(c.claimer.hold); err != nil {
		return nil, err
	}
	return fencedTx{c}, c.begin(ctx, sql.TxOptions{Isolation: sql.IsolationLevel(options.Isolation), ReadOnly: options.ReadOnly})
}

type fencedTx struct{ conn *fencedConn }

func (t fencedTx) Commit() error {
	_, err := t.conn.ExecContext(context.Background(), "COMMIT", nil)
	return err
}

func (t fencedTx) Rollback() error {
	t.conn.abort()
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

// PrepareContext reaches the database only inside a transaction. Outside, each execution can get another connection.
func (c *fencedConn) PrepareContext(ctx context.Context, text string) (driver.Stmt, error) {
	stmt := &fencedStmt{conn: c, text: text}
	if kind := c.store.classify(text); kind == refusedKind {
		return nil, refuseText()
	} else if kind != workKind || !c.tx.isOpen {
		return stmt, nil
	}
	// The check comes first, because lib/pq starts a COPY when it is prepared.
	kind, err := c.prepare(ctx, text)
	if err != nil {
		return nil, err
	}
	stmt.prepared, err = c.base.PrepareContext(ctx, text)
	return stmt, c.finish(ctx, kind, err)
}

type fencedStmt struct {
	conn *fencedConn
	text string
	// prepared is nil if each execution sends the text.
	prepared *sql.Stmt
}

func (s *fencedStmt) NumInput() int { return -1 }

func (s *fencedStmt) Close() error {
	if s.prepared == nil {
		return nil
	}
	return s.prepared.Close()
}

func (s *fencedStmt) Exec(args []driver.Value) (driver.Result, error) {
	return s.ExecContext(context.Background(), toNamed(args))
}

func (s *fencedStmt) Query(args []driver.Value) (driver.Rows, error) {
	return s.QueryContext(context.Background(), toNamed(args))
}

func (s *fencedStmt) ExecContext(ctx context.Context, args []driver.NamedValue) (driver.Result, error) {
	kind, err := s.conn.prepare(ctx, s.text)
	if err != nil {
		return nil, err
	}
	var result sql.Result
	if s.prepared != nil {
		result, err = s.prepared.ExecContext(ctx, toArguments(args)...)
	} else {
		result, err = s.conn.base.ExecContext(ctx, s.text, toArguments(args)...)
	}
	return result, s.conn.finish(ctx, kind, err)
}

func (s *fencedStmt) QueryContext(ctx context.Context, args []driver.NamedValue) (driver.Rows, error) {
	kind, err := s.conn.prepare(ctx, s.text)
	if err != nil {
		return nil, err
	}
	var base *sql.Rows
	if s.prepared != nil {
		base, err = s.prepared.QueryContext(ctx, toArguments(args)...)
	} else {
		base, err = s.conn.base.QueryContext(ctx, s.text, toArguments(args)...)
	}
	if err != nil {
		return nil, s.conn.finish(ctx, kind, err)
	}
	s.conn.openQueries++
	return newFencedRows(base, s.conn.tx.isLone, func(err error) error {
		s.conn.openQueries--
		return s.conn.finish(ctx, kind, err)
	})
}

func toNamed(values []driver.Value) (named []driver.NamedValue) {
	for index, value := range values {
		named = append(named, driver.NamedValue{Ordinal: index + 1, Value: value})
	}
	return named
}

func toArguments(named []driver.NamedValue) (arguments []any) {
	for _, each := range named {
		if each.Name == "" {
			arguments = append(arguments, each.Value)
		} else {
			arguments = append(arguments, sql.Named(each.Name, each.Value))
		}
	}
	return arguments
}
