package drivers

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/jackc/pgconn"
	"github.com/jackc/pgx/v4"
	"github.com/jackc/pgx/v4/pgxpool"
	"palisade.example/palisade"
	"palisade.example/palisade/pgxv4"
)

// DBTX is the interface that sqlc generates.
type DBTX interface {
	Exec(context.Context, string, ...interface{}) (pgconn.CommandTag, error)
	Query(context.Context, string, ...interface{}) (pgx.Rows, error)
	QueryRow(context.Context, string, ...interface{}) pgx.Row
	CopyFrom(ctx context.Context, tableName pgx.Identifier, columnNames []string, rowSrc pgx.CopyFromSource) (int64, error)
	SendBatch(context.Context, *pgx.Batch) pgx.BatchResults
}

func plainPgx(t *testing.T, size int) *pgxpool.Pool {
	takeOrders()
	pool := must(pgxpool.Connect(ctx, fmt.Sprint(address, " pool_max_conns=", size)))
	t.Cleanup(func() {
		expect(t, pool.Stat().AcquiredConns(), 0)
		pool.Close()
	})
	return pool
}

func openPgx(t *testing.T, size int) *pgxv4.Pool { return pgxv4.Wrap(plainPgx(t, size), fence) }

func oneRow() pgx.CopyFromSource { return pgx.CopyFromRows([][]any{{1}}) }

func batchOf(texts ...string) *pgx.Batch {
	batch := &pgx.Batch{}
	for _, each := range texts {
		batch.Queue(each)
	}
	return batch
}

// drain ignores the error of Query, as pgx allows.
func drain(rows pgx.Rows, _ error) error {
	for rows.Next() {
	}
	return rows.Err()
}

var writes = map[string]func(context.Context, DBTX) error{
	"Exec":  func(ctx context.Context, db DBTX) error { return errorOf(db.Exec(ctx, insert)) },
	"Query": func(ctx context.Context, db DBTX) error { return drain(db.Query(ctx, insert+" RETURNING id")) },
	"QueryRow without a row": func(ctx context.Context, db DBTX) error {
		if err := db.QueryRow(ctx, insert).Scan(); err != pgx.ErrNoRows {
			return err
		}
		return nil
	},
	"CopyFrom": func(ctx context.Context, db DBTX) error {
		return errorOf(db.CopyFrom(ctx, pgx.Identifier{"orders"}, []string{"id"}, oneRow()))
	},
	"SendBatch": func(ctx context.Context, db DBTX) error { return db.SendBatch(ctx, batchOf(insert)).Close() },
}

var places = map[string]func(*pgxv4.Pool, func(DBTX) error) error{
	"pool": func(db *pgxv4.Pool, work func(DBTX) error) error { return work(db) },
	"connection": func(db *pgxv4.Pool, work func(DBTX) error) error {
		return db.AcquireFunc(ctx, func(conn *pgxv4.Conn) error { return work(conn) })
	},
	"savepoint": func(db *pgxv4.Pool, work func(DBTX) error) error {
		return db.BeginFunc(ctx, func(tx pgx.Tx) error {
			return tx.BeginFunc(ctx, func(inner pgx.Tx) error { return work(inner) })
		})
	},
}

func TestEachWriteOfPgxIsFenced(t *testing.T) {
	pool := openPgx(t, 2)
	for place, within := range places {
		for way, write := range writes {
			t.Run(place+" "+way, func(t *testing.T) {
				block, lock := newBlock(t)
				fenced := func(db DBTX) error { return write(block, db) }
				check(within(pool, fenced))
				overtake(lock)
				expectError(t, within(pool, fenced), palisade.ErrLost)
				check(within(pool, func(db DBTX) error { return write(ctx, db) }))
				expect(t, takeOrders(), 2)
			})
		}
	}
}

func TestSavepointUndoesTheClaimInAFullPool(t *testing.T) {
	block, lock := newBlock(t)
	tx := must(openPgx(t, 1).Begin(ctx))
	defer tx.Rollback(ctx)
	inner := must(tx.Begin(ctx))
	must(inner.Exec(block, insert))
	check(inner.Rollback(ctx))
	expect(t, text(tx.QueryRow(ctx, tokens)), fmt.Sprint(lock.Token()))
}

func TestStaleTransactionCannotCommitRawWrites(t *testing.T) {
	db := openPgx(t, 1)
	block, lock := newBlock(t)
	overtake(lock)
	tx := must(db.Begin(block))
	must(tx.Conn().Exec(ctx, insert))
	expectError(t, tx.Commit(ctx), palisade.ErrLost)
	expectError(t, tx.Rollback(ctx), pgx.ErrTxClosed)
	expect(t, takeOrders(), 0)
}

func TestPgxKeepsItsErrorsAndMaintenance(t *testing.T) {
	db := openPgx(t, 1)
	block, _ := newBlock(t)
	must(db.Exec(block, "VACUUM orders"))
	expectError(t, db.SendBatch(block, batchOf("COMMIT", insert)).Close(), palisade.ErrRefused)
	tx := must(db.Begin(block))
	_, _ = tx.Exec(ctx, "SELECT 1 / 0")
	expectError(t, tx.Commit(ctx), pgx.ErrTxCommitRollback)
}

func TestWrapPgxHasRowsAfterALoss(t *testing.T) {
	_, lock := newBlock(t)
	db := palisade.WrapPgx[pgconn.CommandTag, pgx.Rows, pgx.Row](fence, plainPgx(t, 1).Begin, lock)
	must(db.Exec(ctx, "VACUUM orders"))
	overtake(lock)
	for attempt := 0; attempt < 2; attempt++ {
		tx := must(db.Begin(ctx))
		expectError(t, drain(tx.Query(ctx, insert)), palisade.ErrLost)
		results, _ := tx.SendBatch(ctx, batchOf(insert))
		expectError(t, results.Close(), palisade.ErrLost)
		check(tx.Rollback(ctx))
	}
}

func TestPgxWaitsOnlyOnceForAPoolThatStaysFull(t *testing.T) {
	db := openPgx(t, 1)
	for round := 0; round < 3; round++ {
		tx := must(db.Begin(ctx))
		must(tx.Exec(ctx, "SELECT 1"))
		block, _ := newBlock(t)
		must(tx.Exec(block, insert))
		check(tx.Commit(ctx))
	}
	expect(t, db.Stat().CanceledAcquireCount() <= 1, true)
	expect(t, takeOrders(), 3)
}

func TestPgxWaitsForAPoolThatIsFullForAMoment(t *testing.T) {
	db := openPgx(t, 2)
	block, _ := newBlock(t)
	limited, cancel := context.WithTimeout(block, 30*time.Second)
	defer cancel()
	tx := must(db.Begin(ctx))
	defer tx.Rollback(ctx)
	must(tx.Exec(ctx, "SELECT 1"))
	time.AfterFunc(100*time.Millisecond, must(db.Acquire(ctx)).Release)
	must(tx.Exec(limited, insert))
	must(db.Exec(limited, insert))
	check(tx.Commit(ctx))
	expect(t, takeOrders(), 2)
}

func TestPgxWaitsForAFullPoolOnceABlockHasUsedTwoConnections(t *testing.T) {
	db := openPgx(t, 2)
	for round := 0; round < 2; round++ {
		tx := must(db.Begin(ctx))
		must(tx.Exec(ctx, "SELECT 1"))
		if round == 1 {
			time.AfterFunc(100*time.Millisecond, must(db.Acquire(ctx)).Release)
		}
		block, _ := newBlock(t)
		limited, cancel := context.WithTimeout(block, 30*time.Second)
		defer cancel()
		must(tx.Exec(limited, insert))
		must(db.Exec(limited, insert))
		check(tx.Rollback(ctx))
	}
	expect(t, takeOrders(), 2)
}

func TestNoticesOfPgxReachTheTestRunAndTheProgram(t *testing.T) {
	notes := filepath.Join(t.TempDir(), "notes")
	check(os.WriteFile(notes, nil, 0o600))
	t.Setenv("PALISADE_TEST_CLUSTER", "unused")
	t.Setenv("PALISADE_TEST_NOTES", notes)
	notices := 0
	config := must(pgxpool.ParseConfig(address))
	config.ConnConfig.OnNotice = func(*pgconn.PgConn, *pgconn.Notice) { notices++ }
	pool := must(pgxpool.ConnectConfig(ctx, config))
	defer pool.Close()
	const send = "DO $$ BEGIN RAISE INFO 'palisade: in this test run, %s'; END $$"
	db := pgxv4.Wrap(pool, fence)
	must(db.Exec(ctx, fmt.Sprintf(send, "native")))
	must(db.Exec(ctx, fmt.Sprintf(send, "native")))
	must(open(t, "pgx").Exec(fmt.Sprintf(send, "stdlib")))
	expect(t, string(must(os.ReadFile(notes))), "palisade: in this test run, native\npalisade: in this test run, stdlib\n")
	expect(t, notices, 2)
}
