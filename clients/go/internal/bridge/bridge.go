// Package bridge lets the wrappers for pgx use the rules of package palisade, without making these rules public.
package bridge

import (
	"context"
	"database/sql"
)

// A Link runs the fence's own SQL on one connection.
type Link interface {
	ExecContext(ctx context.Context, text string, args ...any) (sql.Result, error)
	// QueryText returns the only value of a query.
	QueryText(ctx context.Context, text string) (string, error)
	// Discard keeps the pool from using the connection again.
	Discard()
}

// A Lender gets other connections to the same database.
type Lender struct {
	Lend func(context.Context) (_ Link, release func(), _ error)
	// IsFull reports whether Lend would have to wait.
	IsFull func() bool
}

// A Leave takes the outcome of a statement, and returns the error for its caller. Call it exactly once.
type Leave func(error) error

// A Gate sees each statement of one connection.
type Gate interface {
	Enter(ctx context.Context, text string) (Leave, error)
	EnterBatch(ctx context.Context, batch interface{ Len() int }) (Leave, error)
	Expose(ctx context.Context)
	Commit(ctx context.Context, commit, rollback func() error) error
	Forget()
}

// A Pool has the fences of one wrapped pool.
type Pool interface {
	// NeedsGate returns false if a statement can go straight to the base pool.
	NeedsGate(context.Context) bool
	NewGate(Link) Gate
}
