// This file wraps the native interface of pgx 4 and 5. Type parameters stand for its types, so that this module needn't import it.

package palisade

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"reflect"
)

type (
	pgxTag interface{ RowsAffected() int64 }
	pgxRow interface{ Scan(...any) error }

	pgxTx[Tag, Rows, Row any] interface {
		Exec(context.Context, string, ...any) (Tag, error)
		Query(context.Context, string, ...any) (Rows, error)
		QueryRow(context.Context, string, ...any) Row
		Commit(context.Context) error
		Rollback(context.Context) error
	}
)

// PgxExecer lets you pass a connection or transaction of pgx to [Fence.Claim], [Fence.Share] and [Fence.Admit]:
//
//	err := fence.Share(ctx, palisade.PgxExecer(tx.Exec), lock)
func PgxExecer[Tag pgxTag](exec func(context.Context, string, ...any) (Tag, error)) Execer {
	return execerFunc(func(ctx context.Context, text string, args ...any) (sql.Result, error) {
		tag, err := exec(ctx, text, args...)
		if err != nil {
			return nil, err
		}
		return driver.RowsAffected(tag.RowsAffected()), nil
	})
}

type execerFunc func(context.Context, string, ...any) (sql.Result, error)

func (f execerFunc) ExecContext(ctx context.Context, text string, args ...any) (sql.Result, error) {
	return f(ctx, text, args...)
}

// A PgxPool is a pool of pgx that is wrapped for one hold. It is safe for concurrent use. For Query, begin a transaction.
type PgxPool[Tag pgxTag, Rows any, Row pgxRow] struct {
	claimer *claimer
	begin   func(context.Context) (pgxTx[Tag, Rows, Row], error)
}

// WrapPgx is like [Fence.Connector], for a pool or connection of pgx:
//
//	db := palisade.WrapPgx[pgconn.CommandTag, pgx.Rows, pgx.Row](fence, pool.Begin, lock)
func WrapPgx[Tag pgxTag, Rows any, Row pgxRow, Tx pgxTx[Tag, Rows, Row]](
	fence *Fence, begin func(context.Context) (Tx, error), hold Hold,
) *PgxPool[Tag, Rows, Row] {
	return &PgxPool[Tag, Rows, Row]{newClaimer(fence, hold), func(ctx context.Context) (pgxTx[Tag, Rows, Row], error) { return begin(ctx) }}
}

// Begin starts a transaction. For another isolation level, run SET TRANSACTION first.
func (p *PgxPool[Tag, Rows, Row]) Begin(ctx context.Context) (*PgxTx[Tag, Rows, Row], error) {
	if p.claimer.fence.store != postgres {
		return nil, badArgument("WrapPgx needs a PostgresFence")
	}
	if err := requireHeld(p.claimer.hold); err != nil {
		return nil, err
	}
	g, err := p.claimer.guard(ctx, func(g *guard) error { return p.claim(ctx, g) })
	if err != nil {
		return nil, err
	}
	base, err := p.begin(ctx)
	if err != nil {
		return nil, err
	}
	return &PgxTx[Tag, Rows, Row]{base: base, guard: g}, nil
}

func (p *PgxPool[Tag, Rows, Row]) claim(ctx context.Context, g *guard) error {
	tx, err := p.begin(ctx)
	if err != nil {
		return err
	}
	defer tx.Rollback(ctx)
	if _, err := tx.Exec(ctx, "SET TRANSACTION ISOLATION LEVEL READ COMMITTED, READ WRITE"); err != nil {
		return err
	}
	if err := g.callDurably(ctx, PgxExecer(tx.Exec), "claim"); err != nil {
		return err
	}
	return tx.Commit(ctx)
}

// alone runs one statement in a transaction of its own.
func (p *PgxPool[Tag, Rows, Row]) alone(ctx context.Context, text string, run func(*PgxTx[Tag, Rows, Row]) error) error {
	if kind := postgres.classify(text); kind != workKind && kind != settingKind {
		return refuseText()
	}
	tx, err := p.Begin(ctx)
	if err != nil {
		return err
	}
	defer tx.Rollback(ctx)
	if err := run(tx); err != nil {
		return err
	}
	return tx.Commit(ctx)
}

// Exec runs a statement in a transaction of its own.
func (p *PgxPool[Tag, Rows, Row]) Exec(ctx context.Context, text string, args ...any) (tag Tag, err error) {
	err = p.alone(ctx, text, func(tx *PgxTx[Tag, Rows, Row]) (err error) {
		tag, err = tx.Exec(ctx, text, args...)
		return err
	})
	return tag, err
}

// QueryRow returns a row whose Scan runs the query in a transaction of its own.
func (p *PgxPool[Tag, Rows, Row]) QueryRow(ctx context.Context, text string, args ...any) Row {
	return rowOf[Row](func(into ...any) error {
		return p.alone(ctx, text, func(tx *PgxTx[Tag, Rows, Row]) error { return tx.QueryRow(ctx, text, args...).Scan(into...) })
	})
}

type scanFunc func(...any) error

func (f scanFunc) Scan(into ...any) error { return f(into...) }

// rowOf relies on pgx.Row being an interface with only Scan.
func rowOf[Row any](scan scanFunc) Row { return any(scan).(Row) }

// A PgxTx is a transaction that checks the token before its first work. Its methods are like those of pgx.Tx. To nest, use SAVEPOINT.
type PgxTx[Tag pgxTag, Rows any, Row pgxRow] struct {
	base      pgxTx[Tag, Rows, Row]
	guard     *guard
	isChecked bool
	// wasReadOnly is set once PostgreSQL has skipped a check.
	wasReadOnly bool
	rejection   error
}

// prepare needn't know of errors: after one, PostgreSQL accepts only a rollback.
func (t *PgxTx[Tag, Rows, Row]) prepare(ctx context.Context, kind statementKind) error {
	switch kind {
	case settingKind, savepointKind:
		return nil
	case undoKind:
		t.isChecked = false
		return nil
	case workKind:
		return t.check(ctx)
	}
	return refuse("it could end the transaction unnoticed; send one statement at a time, and call Commit or Rollback")
}

func (t *PgxTx[Tag, Rows, Row]) check(ctx context.Context) (err error) {
	if t.rejection != nil {
		return t.rejection
	}
	if err = requireHeld(t.guard.hold); err != nil || t.isChecked {
		return err
	}
	if t.isChecked, err = t.guard.check(ctx, PgxExecer(t.base.Exec)); isStale(err) {
		t.rejection = err
	}
	t.wasReadOnly = t.wasReadOnly || err == nil && !t.isChecked
	return err
}

// Exec runs a statement.
func (t *PgxTx[Tag, Rows, Row]) Exec(ctx context.Context, text string, args ...any) (none Tag, _ error) {
	if err := t.prepare(ctx, postgres.classify(text)); err != nil {
		return none, err
	}
	return t.base.Exec(ctx, text, args...)
}

// Query runs a query. Unlike pgx, it can return nil rows with an error.
func (t *PgxTx[Tag, Rows, Row]) Query(ctx context.Context, text string, args ...any) (none Rows, _ error) {
	if err := t.prepare(ctx, postgres.classify(text)); err != nil {
		return none, err
	}
	return t.base.Query(ctx, text, args...)
}

// QueryRow runs a query. Scan returns its error.
func (t *PgxTx[Tag, Rows, Row]) QueryRow(ctx context.Context, text string, args ...any) Row {
	if err := t.prepare(ctx, postgres.classify(text)); err != nil {
		return rowOf[Row](func(...any) error { return err })
	}
	return t.base.QueryRow(ctx, text, args...)
}

// CopyFrom copies the rows of a pgx.CopyFromSource into a table.
func (t *PgxTx[Tag, Rows, Row]) CopyFrom(ctx context.Context, table, columns []string, source PgxCopySource) (int64, error) {
	if err := t.check(ctx); err != nil {
		return 0, err
	}
	results := callByName(t.base, "CopyFrom", ctx, table, columns, source)
	err, _ := results[1].Interface().(error)
	return results[0].Int(), err
}

// A PgxCopySource is a pgx.CopyFromSource.
type PgxCopySource interface {
	Next() bool
	Values() ([]any, error)
	Err() error
}

// PgxBatchResults are pgx.BatchResults.
type PgxBatchResults[Tag, Rows, Row any] interface {
	Exec() (Tag, error)
	Query() (Rows, error)
	QueryRow() Row
	Close() error
}

// SendBatch sends a *pgx.Batch. Unlike pgx, it also returns an error. It refuses a batch that controls the transaction.
func (t *PgxTx[Tag, Rows, Row]) SendBatch(ctx context.Context, batch interface{ Len() int }) (PgxBatchResults[Tag, Rows, Row], error) {
	texts := batchTexts(batch)
	if len(texts) != batch.Len() {
		return nil, refuse("the statements of this batch are unreadable; send them one at a time")
	}
	for _, text := range texts {
		if combine(workKind, postgres.classify(text)) == refusedKind {
			return nil, refuseText()
		}
	}
	if err := t.check(ctx); err != nil {
		return nil, err
	}
	return callByName(t.base, "SendBatch", ctx, batch)[0].Interface().(PgxBatchResults[Tag, Rows, Row]), nil
}

// batchTexts reads the statements of a batch. The names of its fields depend on the version of pgx.
func batchTexts(batch any) (texts []string) {
	queue := fieldByNames(reflect.ValueOf(batch), "QueuedQueries", "queuedQueries", "items")
	for index := 0; queue.Kind() == reflect.Slice && index < queue.Len(); index++ {
		if text := fieldByNames(queue.Index(index), "SQL", "query"); text.Kind() == reflect.String {
			texts = append(texts, text.String())
		}
	}
	return texts
}

func fieldByNames(value reflect.Value, names ...string) reflect.Value {
	if value = reflect.Indirect(value); value.Kind() != reflect.Struct {
		return reflect.Value{}
	}
	return value.FieldByNameFunc(func(name string) bool { return contains(names, name) })
}

// callByName calls a method whose parameters have types of pgx. More type parameters would burden each caller of WrapPgx.
func callByName(receiver any, method string, arguments ...any) []reflect.Value {
	values := make([]reflect.Value, len(arguments))
	for index, argument := range arguments {
		values[index] = reflect.ValueOf(argument)
	}
	return reflect.ValueOf(receiver).MethodByName(method).Call(values)
}

// Commit commits. After a rejection, it rolls back and returns that rejection.
func (t *PgxTx[Tag, Rows, Row]) Commit(ctx context.Context) error {
	err := t.rejection
	if err == nil && t.wasReadOnly && !t.isChecked {
		err = t.guard.checkLateWrite(ctx, PgxExecer(t.base.Exec))
	}
	if err != nil {
		_ = t.base.Rollback(ctx)
		return err
	}
	return t.base.Commit(ctx)
}

// Rollback rolls back. You can defer it.
func (t *PgxTx[Tag, Rows, Row]) Rollback(ctx context.Context) error { return t.base.Rollback(ctx) }
