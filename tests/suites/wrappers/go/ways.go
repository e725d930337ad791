// This file has the ways to write a row, other than a plain statement.

package main

import (
	"database/sql"
	"database/sql/driver"
	"fmt"
	"sort"

	"github.com/jackc/pgconn"
	"github.com/jackc/pgx/v4"
	"github.com/jackc/pgx/v4/pgxpool"
	"github.com/jinzhu/gorm"
	"github.com/lib/pq"
	"palisade.example/palisade"
)

type (
	way     func(h *hold, id int)
	pgxPool = palisade.PgxPool[pgconn.CommandTag, pgx.Rows, pgx.Row]
	pgxTx   = palisade.PgxTx[pgconn.CommandTag, pgx.Rows, pgx.Row]
)

type order struct{ ID int }

func namesOfWays() (names []string) {
	for name := range ways() {
		names = append(names, name)
	}
	sort.Strings(names)
	return names
}

func insertion() string {
	if store == "postgres" {
		return "INSERT INTO orders (id) VALUES ($1)"
	}
	return "INSERT INTO orders (id) VALUES (?)"
}

func ways() map[string]way {
	all := map[string]way{
		"raw connection": func(h *hold, id int) {
			conn := must(h.db.Conn(ctx))
			defer conn.Close()
			check(conn.Raw(func(raw any) error {
				_, err := raw.(driver.ExecerContext).ExecContext(ctx, insertion(), []driver.NamedValue{{Ordinal: 1, Value: int64(id)}})
				return err
			}))
		},
		"driver": func(h *hold, id int) {
			conn := must(h.db.Driver().Open(address))
			defer conn.Close()
			must(must(conn.Prepare(insertion())).Exec([]driver.Value{int64(id)}))
		},
		"GORM": func(h *hold, id int) {
			dialect := map[string]string{"postgres": "postgres", "mysql": "mysql", "sqlite": "sqlite3"}[store]
			tx := must(gorm.Open(dialect, h.db)).LogMode(false).Begin()
			defer tx.Rollback()
			check(tx.Create(&order{id}).Error)
			check(tx.Commit().Error)
		},
	}
	for name, write := range waysOfDatabaseSQL {
		write := write
		all[name] = func(h *hold, id int) { write(h.db, id) }
		if store == "postgres" {
			all["pgx's driver, "+name] = func(h *hold, id int) { write(withPgxDriver(h), id) }
		}
	}
	if store == "postgres" {
		addWaysOfPostgres(all)
	}
	return all
}

var waysOfDatabaseSQL = map[string]func(db *sql.DB, id int){
	"arguments": func(db *sql.DB, id int) { must(db.Exec(insertion(), id)) },
	"prepared":  func(db *sql.DB, id int) { must(must(db.Prepare(insertion())).Exec(id)) },
	"prepared in a transaction": func(db *sql.DB, id int) {
		inTransaction(db, nil, func(tx *sql.Tx) { must(must(tx.Prepare(insertion())).Exec(id)) })
	},
	"prepared before a serializable transaction": func(db *sql.DB, id int) {
		stmt := must(db.Prepare(insertion()))
		inTransaction(db, &sql.TxOptions{Isolation: sql.LevelSerializable}, func(tx *sql.Tx) { must(tx.Stmt(stmt).Exec(id)) })
	},
	"query that is closed unread": func(db *sql.DB, id int) { check(must(db.Query(insertion(), id)).Close()) },
	"several statements": func(db *sql.DB, id int) {
		must(db.Exec(fmt.Sprintf("DELETE FROM orders WHERE id < 0; INSERT INTO orders (id) VALUES (%d)", id)))
	},
}

func addWaysOfPostgres(all map[string]way) {
	all["COPY"] = func(h *hold, id int) {
		inTransaction(h.db, nil, func(tx *sql.Tx) {
			stmt := must(tx.Prepare(pq.CopyIn("orders", "id")))
			must(stmt.Exec(id))
			must(stmt.Exec())
			check(stmt.Close())
		})
	}
	all["pgx Exec"] = withPgx(func(db *pgxPool, id int) { must(db.Exec(ctx, insertion(), id)) })
	all["pgx QueryRow"] = withPgx(func(db *pgxPool, id int) { check(db.QueryRow(ctx, insertion()+" RETURNING id", id).Scan(&id)) })
	for name, write := range waysOfPgxTx {
		write := write
		all["pgx transaction, "+name] = withPgx(func(db *pgxPool, id int) {
			tx := must(db.Begin(ctx))
			defer tx.Rollback(ctx)
			write(tx, id)
			check(tx.Commit(ctx))
		})
	}
	all["pgx with plain calls"] = func(h *hold, id int) {
		conn := must(pgx.Connect(ctx, address))
		defer conn.Close(ctx)
		check(h.fence.Claim(ctx, palisade.PgxExecer(conn.Exec), h.Hold))
		tx := must(conn.Begin(ctx))
		check(h.fence.Share(ctx, palisade.PgxExecer(tx.Exec), h.Hold))
		must(tx.Exec(ctx, insertion(), id))
		check(tx.Commit(ctx))
	}
}

// Each hold keeps its wrapped pools. A new one would claim again, and hide a missing check.
var (
	basePgx       *pgxpool.Pool
	wrappedPgx    = map[*hold]*pgxPool{}
	baseDriver    *sql.DB
	wrappedDriver = map[*hold]*sql.DB{}
)

func withPgxDriver(h *hold) *sql.DB {
	if baseDriver == nil {
		baseDriver = must(sql.Open("pgx", address))
	}
	if wrappedDriver[h] == nil {
		wrappedDriver[h] = sql.OpenDB(h.fence.Connector(baseDriver, h.Hold))
	}
	return wrappedDriver[h]
}

func withPgx(write func(*pgxPool, int)) way {
	return func(h *hold, id int) {
		if basePgx == nil {
			basePgx = must(pgxpool.Connect(ctx, address))
		}
		if wrappedPgx[h] == nil {
			wrappedPgx[h] = palisade.WrapPgx[pgconn.CommandTag, pgx.Rows, pgx.Row](h.fence, basePgx.Begin, h.Hold)
		}
		write(wrappedPgx[h], id)
	}
}

var waysOfPgxTx = map[string]func(tx *pgxTx, id int){
	"Query": func(tx *pgxTx, id int) { must(tx.Query(ctx, insertion(), id)).Close() },
	"CopyFrom": func(tx *pgxTx, id int) {
		must(tx.CopyFrom(ctx, pgx.Identifier{"orders"}, []string{"id"}, pgx.CopyFromRows([][]any{{id}})))
	},
	"batch": func(tx *pgxTx, id int) {
		batch := &pgx.Batch{}
		batch.Queue(insertion(), id)
		check(must(tx.SendBatch(ctx, batch)).Close())
	},
	"refused batch": func(tx *pgxTx, id int) {
		batch := &pgx.Batch{}
		batch.Queue("COMMIT")
		batch.Queue(insertion(), id)
		check(must(tx.SendBatch(ctx, batch)).Close())
	},
	"refused COMMIT": func(tx *pgxTx, id int) {
		must(tx.Exec(ctx, "COMMIT"))
		must(tx.Exec(ctx, insertion(), id))
	},
	"swallowed error": func(tx *pgxTx, id int) { _, _ = tx.Exec(ctx, insertion(), id) },
}
