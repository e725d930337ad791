// This file has the statements of pools, connections and transactions. A statement leaves the gate when its result is closed.

package pgxv4

import (
	"context"
	"errors"

	"github.com/jackc/pgx/v4"
	"palisade.example/palisade/internal/bridge"
)

// A target is a pool, connection or transaction of pgx.
type target interface {
	Exec(context.Context, string, ...any) (commandTag, error)
	Query(context.Context, string, ...any) (pgx.Rows, error)
	QueryRow(context.Context, string, ...any) pgx.Row
	SendBatch(context.Context, *pgx.Batch) pgx.BatchResults
	CopyFrom(context.Context, pgx.Identifier, []string, pgx.CopyFromSource) (int64, error)
}

// A request has a text or a batch.
type request struct {
	text  string
	batch *pgx.Batch
}

func (r request) enter(ctx context.Context, gate bridge.Gate) (bridge.Leave, error) {
	if r.batch != nil {
		return gate.EnterBatch(ctx, r.batch)
	}
	return gate.Enter(ctx, r.text)
}

func unchanged(err error) error { return err }

var errPanic = errors.New("palisade: a callback of the statement has panicked")

type querier struct {
	open func(context.Context, request) (target, bridge.Leave, error)
}

func (q querier) run(ctx context.Context, text string, send func(target) error) error {
	base, leave, err := q.open(ctx, request{text: text})
	if err != nil {
		return err
	}
	result := ending{leave: leave}
	defer result.end(errPanic)
	return result.end(send(base))
}

// Exec runs a statement.
func (q querier) Exec(ctx context.Context, text string, args ...any) (tag commandTag, err error) {
	err = q.run(ctx, text, func(base target) (err error) {
		tag, err = base.Exec(ctx, text, args...)
		return err
	})
	return tag, err
}

// CopyFrom copies rows into a table.
func (q querier) CopyFrom(ctx context.Context, table pgx.Identifier, columns []string, source pgx.CopyFromSource) (count int64, err error) {
	err = q.run(ctx, "COPY", func(base target) (err error) {
		count, err = base.CopyFrom(ctx, table, columns, source)
		return err
	})
	return count, err
}

// Query runs a query. The rows also carry its error.
func (q querier) Query(ctx context.Context, text string, args ...any) (pgx.Rows, error) {
	base, leave, err := q.open(ctx, request{text: text})
	if err != nil {
		return failedRows{err: err}, err
	}
	found, err := base.Query(ctx, text, args...)
	if err != nil {
		err = leave(err)
		return failedRows{found, err}, err
	}
	return &rows{found, ending{leave: leave}}, nil
}

// QueryRow runs a query. Scan returns its error.
func (q querier) QueryRow(ctx context.Context, text string, args ...any) pgx.Row {
	base, leave, err := q.open(ctx, request{text: text})
	if err != nil {
		return failedRows{err: err}
	}
	return &row{base.QueryRow(ctx, text, args...), ending{leave: leave}}
}

// SendBatch sends a batch. Under a hold, it refuses one that controls the transaction.
func (q querier) SendBatch(ctx context.Context, batch *pgx.Batch) pgx.BatchResults {
	base, leave, err := q.open(ctx, request{batch: batch})
	if err != nil {
		return failedBatch{err}
	}
	return &batchResults{base.SendBatch(ctx, batch), ending{leave: leave}}
}

// An ending leaves the gate once, and keeps the outcome.
type ending struct {
	leave bridge.Leave
	err   error
}

func (e *ending) end(err error) error {
	leave := e.leave
	if leave == nil {
		return e.err
	}
	e.leave = nil
	if !errors.Is(err, pgx.ErrNoRows) {
		e.err = leave(err)
	} else if e.err = leave(nil); e.err == nil {
		// A statement without rows has succeeded, and may have written.
		e.err = err
	}
	return e.err
}

type rows struct {
	pgx.Rows
	ending
}

func (r *rows) Close() {
	r.Rows.Close()
	_ = r.end(r.Rows.Err())
}

func (r *rows) Err() error {
	if r.err != nil {
		return r.err
	}
	return r.Rows.Err()
}

func (r *rows) Next() bool {
	hasRow := r.Rows.Next()
	if !hasRow {
		r.Close()
	}
	return hasRow
}

func (r *rows) Scan(into ...any) error {
	defer r.closeIfFailed()
	return r.Rows.Scan(into...)
}

func (r *rows) Values() ([]any, error) {
	defer r.closeIfFailed()
	return r.Rows.Values()
}

func (r *rows) closeIfFailed() {
	if r.Rows.Err() != nil {
		r.Close()
	}
}

type row struct {
	base pgx.Row
	ending
}

func (r *row) Scan(into ...any) error {
	defer r.end(errPanic)
	return r.end(r.base.Scan(into...))
}

type batchResults struct {
	pgx.BatchResults
	ending
}

func (b *batchResults) Close() error { return b.end(b.BatchResults.Close()) }

// failedRows embed the interface, which can be nil, so that they still compile when pgx adds a method.
type failedRows struct {
	pgx.Rows
	err error
}

func (failedRows) Close()                                {}
func (failedRows) Next() bool                            { return false }
func (failedRows) CommandTag() (none commandTag)         { return none }
func (failedRows) FieldDescriptions() []fieldDescription { return nil }
func (failedRows) RawValues() [][]byte                   { return nil }
func (r failedRows) Err() error                          { return r.err }
func (r failedRows) Scan(...any) error                   { return r.err }
func (r failedRows) Values() ([]any, error)              { return nil, r.err }

type failedBatch struct{ err error }

func (b failedBatch) Exec() (none commandTag, _ error) { return none, b.err }
func (b failedBatch) Query() (pgx.Rows, error)         { return failedRows{err: b.err}, b.err }
func (b failedBatch) QueryRow() pgx.Row                { return failedRows{err: b.err} }
func (b failedBatch) Close() error                     { return b.err }
