// This file has what only pgx 4 needs.

package pgxv4

import (
	"context"

	"github.com/jackc/pgconn"
	"github.com/jackc/pgproto3/v2"
	"github.com/jackc/pgx/v4"
)

type (
	commandTag           = pgconn.CommandTag
	statementDescription = pgconn.StatementDescription
	fieldDescription     = pgproto3.FieldDescription
	rowFunc              = func(pgx.QueryFuncRow) error
)

type funcQuerier interface {
	QueryFunc(context.Context, string, []any, []any, rowFunc) (commandTag, error)
}

// QueryFunc scans each row of a query, and calls each.
func (q querier) QueryFunc(ctx context.Context, text string, args, into []any, each rowFunc) (tag commandTag, err error) {
	err = q.run(ctx, text, func(base target) (err error) {
		tag, err = base.(funcQuerier).QueryFunc(ctx, text, args, into, each)
		return err
	})
	return tag, err
}

func (b failedBatch) QueryFunc([]any, rowFunc) (commandTag, error) { return nil, b.err }

// BeginFunc calls work in a transaction, and commits unless it fails.
func (p *Pool) BeginFunc(ctx context.Context, work func(pgx.Tx) error) error {
	return p.BeginTxFunc(ctx, pgx.TxOptions{}, work)
}

// BeginTxFunc is like BeginFunc, with options.
func (p *Pool) BeginTxFunc(ctx context.Context, options pgx.TxOptions, work func(pgx.Tx) error) error {
	return p.AcquireFunc(ctx, func(c *Conn) error { return c.BeginTxFunc(ctx, options, work) })
}

// BeginFunc calls work in a transaction, and commits unless it fails.
func (c *Conn) BeginFunc(ctx context.Context, work func(pgx.Tx) error) error {
	return c.BeginTxFunc(ctx, pgx.TxOptions{}, work)
}

// BeginTxFunc is like BeginFunc, with options.
func (c *Conn) BeginTxFunc(ctx context.Context, options pgx.TxOptions, work func(pgx.Tx) error) error {
	t, err := c.BeginTx(ctx, options)
	if err != nil {
		return err
	}
	return commitAfter(ctx, t, work)
}

func (t *tx) BeginFunc(ctx context.Context, work func(pgx.Tx) error) error {
	inner, err := t.Begin(ctx)
	if err != nil {
		return err
	}
	return commitAfter(ctx, inner, work)
}

func commitAfter(ctx context.Context, t pgx.Tx, work func(pgx.Tx) error) error {
	defer t.Rollback(ctx)
	if err := work(t); err != nil {
		return err
	}
	return t.Commit(ctx)
}
