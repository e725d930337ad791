package drivers

import (
	"context"
	"database/sql"
	"testing"

	"palisade.example/palisade"
)

func runOnce(db palisade.Execer, name, key, statement string) (bool, error) {
	return client.Once(ctx, name, key, func(ctx context.Context, run *palisade.Run) error {
		return errorOf(db.ExecContext(fence.Attach(ctx, run), statement))
	})
}

func TestRunCountsOnlyAfterItsCommit(t *testing.T) {
	const failAtCommit = "CREATE TEMP TABLE twice (id int UNIQUE INITIALLY DEFERRED); INSERT INTO twice VALUES (1), (1)"
	for name, each := range map[string]struct {
		afterwards []string
		end        func(*sql.Tx) error
		isRepeated bool
	}{
		"commit":            {nil, (*sql.Tx).Commit, false},
		"rollback":          {nil, (*sql.Tx).Rollback, true},
		"failed commit":     {[]string{failAtCommit}, (*sql.Tx).Commit, true},
		"earlier savepoint": {[]string{"ROLLBACK TO earlier"}, (*sql.Tx).Commit, true},
		"later savepoint":   {[]string{"SAVEPOINT later", insert, "ROLLBACK TO later"}, (*sql.Tx).Commit, false},
	} {
		t.Run(name, func(t *testing.T) {
			db := open(t, "postgres")
			job := newName()
			tx := must(db.Begin())
			defer tx.Rollback()
			must(tx.Exec("SAVEPOINT earlier"))
			expect(t, must(runOnce(tx, job, "today", insert)), true)
			expect(t, must(client.Holder(ctx, job)) != nil, true)
			for _, statement := range each.afterwards {
				must(tx.Exec(statement))
			}
			_ = each.end(tx)
			expect(t, must(runOnce(db, job, "today", insert)), each.isRepeated)
			expect(t, takeOrders(), 1)
		})
	}
}

func TestCallerNeverWaitsForItsOwnRun(t *testing.T) {
	db := open(t, "postgres")
	job := newName()
	conn := must(db.Conn(ctx))
	must(conn.ExecContext(ctx, "BEGIN"))
	must(runOnce(conn, job, "today", insert))
	expect(t, must(runOnce(conn, job, "today", insert)), false)
	expect(t, errorOf(runOnce(conn, job, "tomorrow", insert)) != nil, true)
	expect(t, errorOf(client.Lock(ctx, job)) != nil, true)
	expect(t, must(runOnce(conn, newName(), "today", insert)), true)
	other := make(chan bool)
	go func() { other <- must(runOnce(db, job, "today", insert)) }()
	check(conn.Close())
	expect(t, <-other, true)
}

func TestReadDelaysNoRecord(t *testing.T) {
	job := newName()
	tx := must(open(t, "postgres").Begin())
	defer tx.Rollback()
	must(runOnce(tx, job, "today", "SELECT count(*) FROM orders"))
	expect(t, must(client.Holder(ctx, job)), nil)
	expect(t, must(runOnce(tx, job, "today", insert)), false)
}

func TestRunWaitsForATransactionOfPgx(t *testing.T) {
	db := openPgx(t, 2)
	job := newName()
	tx := must(db.Begin(ctx))
	must(runOnce(palisade.PgxExecer(tx.Exec), job, "today", insert))
	check(tx.Rollback(ctx))
	tx = must(db.Begin(ctx))
	defer tx.Rollback(ctx)
	expect(t, must(runOnce(palisade.PgxExecer(tx.Exec), job, "today", insert)), true)
	check(tx.Commit(ctx))
	expect(t, must(runOnce(admin, job, "today", insert)), false)
}
