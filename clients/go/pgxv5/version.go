// This file has what only pgx 5 needs.

package pgxv5

import (
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"
)

type (
	commandTag           = pgconn.CommandTag
	statementDescription = pgconn.StatementDescription
	fieldDescription     = pgconn.FieldDescription
)

// Reset closes all connections of the base pool, and leaves it open.
func (p *Pool) Reset() { p.base.Reset() }

func (failedRows) Conn() *pgx.Conn { return nil }

func (failedRows) TypeMap() *pgtype.Map { return nil }
