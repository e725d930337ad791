package drivers

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"os"
	"testing"

	"github.com/jackc/pgconn"
	"github.com/jackc/pgx/v4"
	"github.com/jackc/pgx/v4/pgxpool"
	"github.com/lib/pq"
	"palisade.example/palisade"
	"palisade.example/palisade/pgxv4"
)

const read = "SELECT count(*) FROM orders"

var standby = address + " port=" + os.Getenv("STANDBY_PORT")

// A router opens each connection to the server that it points at.
type router struct{ driver.Connector }

func (r *router) pointAt(server string) { r.Connector = must(pq.NewConnector(server)) }

func claims(lock *palisade.Lock) string {
	return text(admin.QueryRow("SELECT count(*) FROM palisade_marks WHERE lock = $1", lock.Name()))
}

func TestStandbyPostponesTheClaim(t *testing.T) {
	routes := &router{}
	db := sql.OpenDB(fence.Wrap(routes))
	defer db.Close()
	db.SetMaxIdleConns(0)
	block, lock := newBlock(t)
	for step, server := range []string{standby, address, standby} {
		routes.pointAt(server)
		must(db.ExecContext(block, read))
		expect(t, claims(lock) == "1", step > 0)
	}
	expectError(t, errorOf(db.ExecContext(block, "VACUUM orders")), palisade.ErrRefused)
	expect(t, fence.Claim(ctx, db, lock) != nil, true)
}

func TestStandbyServesEachEntryPoint(t *testing.T) {
	pool := must(pgxpool.Connect(ctx, standby+" pool_max_conns=1"))
	defer pool.Close()
	block, lock := newBlock(t)
	must(palisade.WrapPgx[pgconn.CommandTag, pgx.Rows, pgx.Row](fence, pool.Begin, lock).Exec(ctx, read))
	db := pgxv4.Wrap(pool, fence)
	must(db.Exec(block, read))
	for _, level := range []pgx.TxIsoLevel{pgx.ReadCommitted, pgx.RepeatableRead} {
		for _, begin := range []context.Context{ctx, block} {
			check(db.BeginTxFunc(begin, pgx.TxOptions{IsoLevel: level}, func(tx pgx.Tx) error {
				must(tx.Exec(begin, read))
				return errorOf(tx.Exec(block, read))
			}))
		}
	}
}

func TestReadOnlyDefaultIsNoStandby(t *testing.T) {
	const option = " default_transaction_read_only=on"
	block, lock := newBlock(t)
	must(open(t, "postgres", option).ExecContext(block, read))
	pool := must(pgxpool.Connect(ctx, address+option))
	defer pool.Close()
	_, other := newBlock(t)
	must(palisade.WrapPgx[pgconn.CommandTag, pgx.Rows, pgx.Row](fence, pool.Begin, other).Exec(ctx, read))
	expect(t, claims(lock)+claims(other), "11")
}

// This test ends the standby's recovery, so it must be the last one that uses the standby.
func TestPromotedStandbyCommitsNoUncheckedWrite(t *testing.T) {
	db := must(fence.Open("pgx", standby))
	defer db.Close()
	block, _ := newBlock(t)
	tx := must(db.BeginTx(block, nil))
	defer tx.Rollback()
	must(tx.Exec(read))
	must(db.Exec("SELECT pg_promote()"))
	_, _ = tx.Exec("DO $$ BEGIN RESET transaction_read_only; INSERT INTO orders (id) VALUES (77); END $$")
	expect(t, tx.Commit() != nil, true)
	must(db.ExecContext(block, "INSERT INTO orders (id) VALUES (77)"))
	expect(t, text(db.QueryRow(read+" WHERE id = 77")), "1")
}
