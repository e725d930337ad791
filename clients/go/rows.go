// This file passes on the rows of a query, and tells the connection when the query has ended.

package palisade

import (
	"database/sql/driver"
	"io"
	"reflect"
)

// readAheadMax is the number of rows that a lone query reads before it returns. With fewer rows, it has committed by then, like a
// statement in autocommit mode. Otherwise it commits after its last row, or in Close.
const readAheadMax = 1000

type fencedRows struct {
	base    driver.Rows
	columns []column
	ahead   [][]driver.Value
	// isSetOver is set once base has no more rows of the current result set.
	isSetOver bool
	// finish gets the outcome of the query, and closes base. It is nil afterwards.
	finish func(error) error
}

// newFencedRows reads at least one row. SQLite runs a statement only then, and that must happen in the checked transaction.
func newFencedRows(base driver.Rows, isLone bool, finish func(error) error) (driver.Rows, error) {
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
	row := make([]driver.Value, len(r.columns))
	if err := r.base.Next(row); err == io.EOF {
		return r.endSet()
	} else if err != nil {
		return r.end(err)
	}
	for index, value := range row {
		// The driver reuses its buffer.
		if bytes, isBytes := value.([]byte); isBytes && bytes != nil {
			row[index] = append([]byte{}, bytes...)
		}
	}
	r.ahead = append(r.ahead, row)
	return nil
}

func (r *fencedRows) endSet() error {
	r.isSetOver = true
	sets, hasSets := r.base.(driver.RowsNextResultSet)
	if !hasSets || !sets.HasNextResultSet() {
		return r.Close()
	}
	if err := sets.NextResultSet(); err == io.EOF {
		return r.Close()
	} else if err != nil {
		return r.end(err)
	}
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

func (r *fencedRows) NextResultSet() error {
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
	r.columns = describeColumns(r.base)
	return nil
}

func (r *fencedRows) Close() error { return r.end(nil) }

func (r *fencedRows) end(err error) error {
	finish := r.finish
	if finish == nil {
		return nil
	}
	r.finish = nil
	r.isSetOver = true
	return finish(err)
}

func (r *fencedRows) Columns() []string {
	names := make([]string, len(r.columns))
	for index, column := range r.columns {
		names[index] = column.name
	}
	return names
}

func (r *fencedRows) ColumnTypeDatabaseTypeName(index int) string { return r.columns[index].typeName }

func (r *fencedRows) ColumnTypeScanType(index int) reflect.Type { return r.columns[index].scanType }

func (r *fencedRows) ColumnTypeLength(index int) (int64, bool) {
	return r.columns[index].length, r.columns[index].hasLength
}

func (r *fencedRows) ColumnTypeNullable(index int) (bool, bool) {
	return r.columns[index].isNullable, r.columns[index].hasNullable
}

func (r *fencedRows) ColumnTypePrecisionScale(index int) (int64, int64, bool) {
	return r.columns[index].precision, r.columns[index].scale, r.columns[index].hasScale
}

// A column keeps the driver's description, because its rows may be closed before the program asks.
type column struct {
	name, typeName                               string
	scanType                                     reflect.Type
	length, precision, scale                     int64
	isNullable, hasNullable, hasLength, hasScale bool
}

func describeColumns(rows driver.Rows) []column {
	columns := []column{}
	for index, name := range rows.Columns() {
		c := column{name: name, scanType: reflect.TypeOf(new(any)).Elem()}
		if typed, ok := rows.(driver.RowsColumnTypeDatabaseTypeName); ok {
			c.typeName = typed.ColumnTypeDatabaseTypeName(index)
		}
		if typed, ok := rows.(driver.RowsColumnTypeScanType); ok {
			c.scanType = typed.ColumnTypeScanType(index)
		}
		if typed, ok := rows.(driver.RowsColumnTypeLength); ok {
			c.length, c.hasLength = typed.ColumnTypeLength(index)
		}
		if typed, ok := rows.(driver.RowsColumnTypeNullable); ok {
			c.isNullable, c.hasNullable = typed.ColumnTypeNullable(index)
		}
		if typed, ok := rows.(driver.RowsColumnTypePrecisionScale); ok {
			c.precision, c.scale, c.hasScale = typed.ColumnTypePrecisionScale(index)
		}
		columns = append(columns, c)
	}
	return columns
}
