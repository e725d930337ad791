// This file has the transactions, and the savepoints that pgx shows as nested transactions.

package pgxv5

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
	"palisade.example/palisade/internal/bridge"
)

type tx struct {
	querier
	base pgx.Tx
	conn *Conn
	// outer is set for a savepoint, and release for a real transaction.
	outer    *tx
	release  func()
	hasEnded bool
}

func (c *Conn) begin(ctx context.Context, options pgx.TxOptions, release func()) (pgx.Tx, error) {
	t := &tx{conn: c, release: release}
	t.querier = querier{t.enter}
	err := c.run(ctx, "BEGIN", func(target) (err error) {
		t.base, err = c.base.BeginTx(ctx, options)
		return err
	})
	if err != nil {
		release()
		return nil, err
	}
	return t, nil
}

func (t *tx) isClosed() bool {
	return t.hasEnded || t.conn.isReleased || t.outer != nil && t.outer.isClosed()
}

func (t *tx) enter(ctx context.Context, r request) (target, bridge.Leave, error) {
	if t.isClosed() {
		return nil, nil, pgx.ErrTxClosed
	}
	leave, err := r.enter(ctx, t.conn.gate)
	return t.base, leave, err
}

// savepoint returns a text for the gate. pgx sends its own.
func (t *tx) savepoint() string { return fmt.Sprintf("SAVEPOINT s%p", t) }

func (t *tx) Begin(ctx context.Context) (pgx.Tx, error) {
	inner := &tx{conn: t.conn, outer: t}
	inner.querier = querier{inner.enter}
	err := t.run(ctx, inner.savepoint(), func(target) (err error) {
		inner.base, err = t.base.Begin(ctx)
		return err
	})
	if err != nil {
		return nil, err
	}
	return inner, nil
}

func (t *tx) Commit(ctx context.Context) error {
	if t.isClosed() {
		return pgx.ErrTxClosed
	}
	t.hasEnded = true
	if t.outer != nil {
		return t.base.Commit(ctx)
	}
	defer t.release()
	return t.conn.gate.Commit(ctx, func() error { return t.base.Commit(ctx) }, func() error { return t.base.Rollback(ctx) })
}

func (t *tx) Rollback(ctx context.Context) error {
	if t.isClosed() {
		return pgx.ErrTxClosed
	}
	t.hasEnded = true
	if t.outer != nil {
		return t.outer.run(ctx, "ROLLBACK TO "+t.savepoint(), func(target) error { return t.base.Rollback(ctx) })
	}
	defer t.release()
	defer t.conn.gate.Forget()
	return t.base.Rollback(ctx)
}

// Prepare counts as a read, because it takes the snapshot.
func (t *tx) Prepare(ctx context.Context, name, text string) (prepared *statementDescription, err error) {
	err = t.run(ctx, "SELECT", func(target) (err error) {
		prepared, err = t.base.Prepare(ctx, name, text)
		return err
	})
	return prepared, err
}

func (t *tx) LargeObjects() pgx.LargeObjects {
	t.expose()
	return t.base.LargeObjects()
}

func (t *tx) Conn() *pgx.Conn {
	t.expose()
	return t.base.Conn()
}

func (t *tx) expose() {
	if !t.isClosed() {
		t.conn.gate.Expose(context.Background())
	}
}
