// This file passes on the rows of a query, and tells the connection when the query has ended.

package palisade

import (
	"database/sql"
	"database/sql/driver"
	"io"
	"reflect"
)

// readAheadMax is the number of rows that a lone query reads before it returns. With fewer rows, it has committed by then, like a
// statement in autocommit mode. Otherwise it commits after its last row, or in Close.
const readAheadMax = 1000

type fencedRows struct {
	base    *sql.Rows
	columns []*sql.ColumnType
	ahead   [][]driver.Value
	// isSetOver is set once base has no more rows of the current result set.
	isSetOver bool
	// finish gets the outcome of the query, and is nil afterwards.
	finish func(error) error
}

// newFencedRows reads at least one row. SQLite runs a statement only then, and that must happen in the checked transaction.
func newFencedRows(base *sql.Rows, isLone bool, finish func(error) error) (driver.Rows, error) {
	r := &fencedRows{base: base, finish: finish}
	if err := r.NextResultSet(); err != nil {
		return nil, err
	}
	for !r.isSetOver && (len(r.ahead) == 0 || isLone && len(r.ahead) < readAheadMax) {
		if err := r.read(); err != nil {
			return nil, err
		}
	}
	return r, nil
}

// read appends a row to ahead, or ends the result set.
func (r *fencedRows) read() error {
	if !r.base.Next() {
		r.isSetOver = true
		if r.base.Err() != nil || !r.base.NextResultSet() {
			return r.Close()
		}
		return nil
	}
	values := make([]any, len(r.columns))
	targets := make([]any, len(values))
	for index := range values {
		targets[index] = &values[index]
	}
	if err := r.base.Scan(targets...); err != nil {
		return r.end(err)
	}
	row := make([]driver.Value, len(values))
	for index, value := range values {
		row[index] = value
	}
	r.ahead = append(r.ahead, row)
	return nil
}

func (r *fencedRows) Next(row []driver.Value) error {
	if len(r.ahead) == 0 && !r.isSetOver {
		if err := r.read(); err != nil {
			return err
		}
	}
	if len(r.ahead) == 0 {
		return io.EOF
	}
	copy(row, r.ahead[0])
	r.ahead = r.ahead[1:]
	return nil
}

func (r *fencedRows) HasNextResultSet() bool { return r.finish != nil }

func (r *fencedRows) NextResultSet() (err error) {
	for r.columns != nil && !r.isSetOver {
		if err := r.read(); err != nil {
			return err
		}
		r.ahead = nil
	}
	if r.finish == nil {
		return io.EOF
	}
	r.ahead = nil
	r.isSetOver = false
	if r.columns, err = r.base.ColumnTypes(); err != nil {
		return r.end(err)
	}
	return nil
}

func (r *fencedRows) Close() error { return r.end(r.base.Err()) }

func (r *fencedRows) end(err error) error {
	finish := r.finish
	if finish == nil {
		return nil
	}
	r.finish = nil
	r.isSetOver = true
	if closing := r.base.Close(); err == nil {
		err = closing
	}
	return finish(err)
}

func (r *fencedRows) Columns() []string {
	names := make([]string, len(r.columns))
	for index, column := range r.columns {
		names[index] = column.Name()
	}
	return names
}

func (r *fencedRows) ColumnTypeDatabaseTypeName(index int) string {
	return r.columns[index].DatabaseTypeName()
}

func (r *fencedRows) ColumnTypeScanType(index int) reflect.Type { return r.columns[index].ScanType() }

func (r *fencedRows) ColumnTypeLength(index int) (int64, bool) { return r.columns[index].Length() }

func (r *fencedRows) ColumnTypeNullable(index int) (bool, bool) { return r.columns[index].Nullable() }

func (r *fencedRows) ColumnTypePrecisionScale(index int) (int64, int64, bool) {
	return r.columns[index].DecimalSize()
}
