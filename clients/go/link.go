// This file calls a driver of database/sql, whichever of the optional interfaces it has.

package palisade

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"net"
)

type driverLink struct {
	driver.Conn
	isBroken bool
}

func (l *driverLink) Discard() { l.isBroken = true }

// note discards a connection that has broken. If a claim ends a session while a request arrives, lib/pq returns the network's error,
// and older versions leave that connection in the pool.
func (l *driverLink) note(err error) error {
	if errors.Is(err, driver.ErrBadConn) || errors.As(err, new(*net.OpError)) {
		l.Discard()
	}
	return err
}

// ExecContext ignores arguments, because the fence's own SQL has none.
func (l *driverLink) ExecContext(ctx context.Context, text string, _ ...any) (sql.Result, error) {
	return l.exec(ctx, nil, text, nil)
}

func (l *driverLink) QueryText(ctx context.Context, text string) (string, error) {
	rows, closeRows, err := l.query(ctx, nil, text, nil)
	if err != nil {
		return "", err
	}
	defer closeRows()
	row := make([]driver.Value, len(rows.Columns()))
	if err := rows.Next(row); err != nil {
		return "", l.note(err)
	}
	var value sql.NullString
	err = value.Scan(row[0])
	return value.String, err
}

func (l *driverLink) begin(ctx context.Context, options driver.TxOptions) (driver.Tx, error) {
	if base, hasOptions := l.Conn.(driver.ConnBeginTx); hasOptions {
		return base.BeginTx(ctx, options)
	}
	if options != (driver.TxOptions{}) {
		return nil, badArgument("the driver has no options for transactions")
	}
	return l.Begin()
}

func (l *driverLink) prepare(ctx context.Context, text string) (stmt driver.Stmt, err error) {
	if base, hasContext := l.Conn.(driver.ConnPrepareContext); hasContext {
		stmt, err = base.PrepareContext(ctx, text)
	} else {
		stmt, err = l.Prepare(text)
	}
	return stmt, l.note(err)
}

// prepareFor compares the number of arguments, because drivers rely on database/sql for that.
func (l *driverLink) prepareFor(ctx context.Context, text string, args []driver.NamedValue) (driver.Stmt, error) {
	stmt, err := l.prepare(ctx, text)
	if err == nil && stmt.NumInput() >= 0 && stmt.NumInput() != len(args) {
		defer stmt.Close()
		return nil, fmt.Errorf("sql: expected %d arguments, got %d", stmt.NumInput(), len(args))
	}
	return stmt, err
}

// exec runs stmt, or the text if stmt is nil.
func (l *driverLink) exec(ctx context.Context, stmt driver.Stmt, text string, args []driver.NamedValue) (driver.Result, error) {
	result, err := l.execOrSkip(ctx, stmt, text, args)
	if err == driver.ErrSkip {
		if stmt, err = l.prepareFor(ctx, text, args); err != nil {
			return nil, err
		}
		defer stmt.Close()
		result, err = l.execOrSkip(ctx, stmt, text, args)
	}
	return result, l.note(err)
}

func (l *driverLink) execOrSkip(ctx context.Context, stmt driver.Stmt, text string, args []driver.NamedValue) (driver.Result, error) {
	if l.isBroken {
		return nil, driver.ErrBadConn
	}
	if base, hasContext := stmt.(driver.StmtExecContext); hasContext {
		return base.ExecContext(ctx, args)
	}
	if stmt != nil {
		return stmt.Exec(toValues(args))
	}
	if base, takesText := l.Conn.(driver.ExecerContext); takesText {
		return base.ExecContext(ctx, text, args)
	}
	return nil, driver.ErrSkip
}

// query is like exec. It also returns the function that closes the rows.
func (l *driverLink) query(ctx context.Context, stmt driver.Stmt, text string, args []driver.NamedValue) (driver.Rows, func() error, error) {
	rows, err := l.queryOrSkip(ctx, stmt, text, args)
	if err == nil {
		return rows, rows.Close, nil
	}
	if err != driver.ErrSkip {
		return nil, nil, l.note(err)
	}
	if stmt, err = l.prepareFor(ctx, text, args); err != nil {
		return nil, nil, err
	}
	if rows, err = l.queryOrSkip(ctx, stmt, text, args); err != nil {
		_ = stmt.Close()
		return nil, nil, l.note(err)
	}
	return rows, func() error {
		defer stmt.Close()
		return rows.Close()
	}, nil
}

func (l *driverLink) queryOrSkip(ctx context.Context, stmt driver.Stmt, text string, args []driver.NamedValue) (driver.Rows, error) {
	if l.isBroken {
		return nil, driver.ErrBadConn
	}
	if base, hasContext := stmt.(driver.StmtQueryContext); hasContext {
		return base.QueryContext(ctx, args)
	}
	if stmt != nil {
		return stmt.Query(toValues(args))
	}
	if base, takesText := l.Conn.(driver.QueryerContext); takesText {
		return base.QueryContext(ctx, text, args)
	}
	return nil, driver.ErrSkip
}

func toNamed(values []driver.Value) (named []driver.NamedValue) {
	for index, value := range values {
		named = append(named, driver.NamedValue{Ordinal: index + 1, Value: value})
	}
	return named
}

func toValues(named []driver.NamedValue) (values []driver.Value) {
	for _, each := range named {
		values = append(values, each.Value)
	}
	return values
}

type pooledLink struct{ *sql.Conn }

func (l pooledLink) QueryText(ctx context.Context, text string) (string, error) {
	return queryText(ctx, l.Conn, text)
}

func (l pooledLink) Discard() { _ = l.Raw(func(any) error { return driver.ErrBadConn }) }
