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
	binding *binding
	begin   func(context.Context) (pgxTx[Tag, Rows, Row], error)
}

// WrapPgx is like [Fence.Connector], for a pool or connection of pgx:
//
//	db := palisade.WrapPgx[pgconn.CommandTag, pgx.Rows, pgx.Row](fence, pool.Begin, lock)
//
// The packages pgxv4 and pgxv5 wrap a pool once for all holds, and have the types of pgx.
func WrapPgx[Tag pgxTag, Rows any, Row pgxRow, Tx pgxTx[Tag, Rows, Row]](
	fence *Fence, begin func(context.Context) (Tx, error), hold Hold,
) *PgxPool[Tag, Rows, Row] {
	return &PgxPool[Tag, Rows, Row]{bindConstant(*fence, hold), func(ctx context.Context) (pgxTx[Tag, Rows, Row], error) { return begin(ctx) }}
}

// Begin starts a transaction. For another isolation level, run SET TRANSACTION first.
func (p *PgxPool[Tag, Rows, Row]) Begin(ctx context.Context) (*PgxTx[Tag, Rows, Row], error) {
	if p.binding.fence.store != postgres {
		return nil, badArgument("WrapPgx needs a PostgresFence")
	}
	uses := p.binding.usesOf(ctx)
	// The first work and the commit report a failed claim.
	rejection := claimAll(ctx, uses, func(g *guard) error { return p.claim(ctx, g, "") })
	sortUses(uses)
	base, err := p.begin(ctx)
	if err != nil {
		return nil, err
	}
	return &PgxTx[Tag, Rows, Row]{base: base, gate: &gate{
		wrapping:     wrapping{store: postgres, bindings: []*binding{p.binding}},
		link:         p.linkTo(base),
		tx:           transactionState{isOpen: true, uses: uses, rejection: postgres.postponeOnStandby(rejection)},
		wasOnReplica: rejection == errReplica,
	}}, nil
}

type pgxLink struct {
	Execer
	queryRow func(context.Context, string) pgxRow
}

func (p *PgxPool[Tag, Rows, Row]) linkTo(tx pgxTx[Tag, Rows, Row]) pgxLink {
	return pgxLink{PgxExecer(tx.Exec), func(ctx context.Context, text string) pgxRow { return tx.QueryRow(ctx, text) }}
}

func (l pgxLink) QueryText(ctx context.Context, text string) (value string, err error) {
	err = l.queryRow(ctx, text).Scan(&value)
	return value, err
}

// Discard has nothing to do, because pgx closes a connection whose rollback has failed.
func (pgxLink) Discard() {}

func (p *PgxPool[Tag, Rows, Row]) claim(ctx context.Context, g *guard, access string) error {
	tx, err := p.begin(ctx)
	if err != nil {
		return err
	}
	defer tx.Rollback(ctx)
	if _, err := tx.Exec(ctx, "SET TRANSACTION ISOLATION LEVEL READ COMMITTED"+access); err != nil {
		return err
	}
	switch mode, err := g.inspect(ctx, p.linkTo(tx)); {
	case err != nil:
		return err
	case mode == standbyMode:
		return errReplica
	case mode == readOnlyMode && access == "":
		_ = tx.Rollback(ctx)
		return p.claim(ctx, g, ", READ WRITE")
	}
	if err := g.callDurably(ctx, PgxExecer(tx.Exec), "claim"); err != nil {
		return err
	}
	return tx.Commit(ctx)
}

// alone runs one statement in a transaction of its own.
func (p *PgxPool[Tag, Rows, Row]) alone(ctx context.Context, text string, run func(*PgxTx[Tag, Rows, Row]) error) error {
	if kind := postgres.classify(text); kind != workKind && kind != settingKind && kind != maintenanceKind {
		return refuseText()
	}
	tx, err := p.Begin(ctx)
	if err != nil {
		return err
	}
	defer tx.Rollback(ctx)
	if err := run(tx); err != nil {
		return explainLone(err)
	}
	return tx.Commit(ctx)
}

// Exec runs a statement in a transaction of its own.
func (p *PgxPool[Tag, Rows, Row]) Exec(ctx context.Context, text string, args ...any) (tag Tag, err error) {
	err = p.alone(ctx, text, func(tx *PgxTx[Tag, Rows, Row]) (err error) {
		tag, err = tx.Exec(ctx, text, args...)
		const needsNoTransaction = "25001"
		if sqlState(err) != needsNoTransaction || postgres.classify(text) != maintenanceKind {
			return err
		}
		// The token is checked. This wrapper gets a connection only with a transaction, so it has to end that.
		if _, err = tx.base.Exec(ctx, "ROLLBACK"); err == nil {
			tag, err = tx.base.Exec(ctx, text, args...)
		}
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
	base pgxTx[Tag, Rows, Row]
	// gate is nil after the end of the transaction. pgx then has its own error for each call.
	gate *gate
}

// prepare needn't know of errors: after one, PostgreSQL accepts only a rollback.
func (t *PgxTx[Tag, Rows, Row]) prepare(ctx context.Context, text string) error {
	if t.gate == nil {
		return nil
	}
	kind := postgres.classify(text)
	if kind == beginKind || kind == endKind || kind == chainKind {
		return refuse("it could end the transaction unnoticed; call Commit or Rollback")
	}
	return leaveAtOnce(t.gate.enter(ctx, statement{text, kind}))
}

func leaveAtOnce(leave func(error) error, err error) error {
	if err != nil {
		return err
	}
	return leave(nil)
}

// A failedContext has ended with a given error. With it, pgx sends nothing, and returns rows that carry this error.
type failedContext struct {
	context.Context
	err error
}

func (c failedContext) Err() error { return c.err }

func (t *PgxTx[Tag, Rows, Row]) failedRows(err error) Rows {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	rows, _ := t.base.Query(failedContext{ended, err}, "SELECT WHERE false")
	return rows
}

// Exec runs a statement.
func (t *PgxTx[Tag, Rows, Row]) Exec(ctx context.Context, text string, args ...any) (none Tag, _ error) {
	if err := t.prepare(ctx, text); err != nil {
		return none, err
	}
	return t.base.Exec(ctx, text, args...)
}

// Query runs a query. As in pgx, the rows also carry its error.
func (t *PgxTx[Tag, Rows, Row]) Query(ctx context.Context, text string, args ...any) (Rows, error) {
	if err := t.prepare(ctx, text); err != nil {
		return t.failedRows(err), err
	}
	return t.base.Query(ctx, text, args...)
}

// QueryRow runs a query. Scan returns its error.
func (t *PgxTx[Tag, Rows, Row]) QueryRow(ctx context.Context, text string, args ...any) Row {
	if err := t.prepare(ctx, text); err != nil {
		return rowOf[Row](func(...any) error { return err })
	}
	return t.base.QueryRow(ctx, text, args...)
}

// CopyFrom copies the rows of a pgx.CopyFromSource into a table.
func (t *PgxTx[Tag, Rows, Row]) CopyFrom(ctx context.Context, table, columns []string, source PgxCopySource) (int64, error) {
	if err := t.prepare(ctx, unknownWork); err != nil {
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
	if t.gate != nil {
		if err := leaveAtOnce(t.gate.EnterBatch(ctx, batch)); err != nil {
			return failedBatch[Tag, Rows, Row]{t, err}, err
		}
	}
	return callByName(t.base, "SendBatch", ctx, batch)[0].Interface().(PgxBatchResults[Tag, Rows, Row]), nil
}

type failedBatch[Tag pgxTag, Rows any, Row pgxRow] struct {
	tx  *PgxTx[Tag, Rows, Row]
	err error
}

func (b failedBatch[Tag, Rows, Row]) Exec() (none Tag, _ error) { return none, b.err }
func (b failedBatch[Tag, Rows, Row]) Query() (Rows, error)      { return b.tx.failedRows(b.err), b.err }
func (b failedBatch[Tag, Rows, Row]) Close() error              { return b.err }

func (b failedBatch[Tag, Rows, Row]) QueryRow() Row {
	return rowOf[Row](func(...any) error { return b.err })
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
	g := t.gate
	if g == nil {
		return t.base.Commit(ctx)
	}
	t.gate = nil
	return g.Commit(ctx, func() error { return t.base.Commit(ctx) }, func() error { return t.base.Rollback(ctx) })
}

// Rollback rolls back. You can defer it.
func (t *PgxTx[Tag, Rows, Row]) Rollback(ctx context.Context) error {
	if t.gate != nil {
		defer t.gate.Forget()
		t.gate = nil
	}
	return t.base.Rollback(ctx)
}
