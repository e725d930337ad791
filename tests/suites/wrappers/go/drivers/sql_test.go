package drivers

import (
	"database/sql"
	"fmt"
	"testing"

	"github.com/jackc/pgx/v4"
	"github.com/jackc/pgx/v4/stdlib"
	"github.com/lib/pq"
	_ "github.com/mattn/go-sqlite3"
	"palisade.example/palisade"
)

func TestPreparedStatementHasTheHoldOfItsCaller(t *testing.T) {
	for _, driver := range []string{"postgres", "pgx"} {
		outer, first := newBlock(t)
		_, second := newBlock(t)
		stmt := must(open(t, driver).PrepareContext(outer, tokens))
		expect(t, text(stmt.QueryRowContext(fence.Attach(outer, second))), fmt.Sprint(first.Token(), second.Token()))
		expect(t, text(stmt.QueryRowContext(outer)), fmt.Sprint(first.Token()))
		expect(t, text(stmt.QueryRow()), "")
	}
}

func TestTransactionHasTheHoldOfItsBegin(t *testing.T) {
	db := open(t, "postgres")
	block, lock := newBlock(t)
	tx := must(db.BeginTx(block, nil))
	expect(t, text(tx.QueryRow(tokens)), fmt.Sprint(lock.Token()))
	check(lock.Unlock())
	check(tx.Commit())
	late := must(db.BeginTx(block, nil))
	defer late.Rollback()
	expectError(t, errorOf(late.Exec(insert)), palisade.ErrUnlocked)
}

func TestSecondFenceObjectCounts(t *testing.T) {
	_, lock := newBlock(t)
	for _, pattern := range []string{"*", lock.Name()} {
		block := palisade.PostgresFence(pattern).Attach(ctx, lock)
		expect(t, text(open(t, "postgres").QueryRowContext(block, tokens)), fmt.Sprint(lock.Token()))
	}
}

func TestTwoFencesShareAPool(t *testing.T) {
	block, first := newBlock(t)
	_, second := newBlock(t)
	other := palisade.PostgresFence(second.Name())
	twice := sql.OpenDB(other.Wrap(fence.Wrap(must(pq.NewConnector(address)))))
	for _, db := range []*sql.DB{twice, sql.OpenDB(other.Connector(open(t, "pgx"), second))} {
		expect(t, text(db.QueryRowContext(other.Attach(block, second), tokens)), fmt.Sprint(first.Token(), second.Token()))
	}
}

func TestRawConnectionLoadsInACheckedTransaction(t *testing.T) {
	block, lock := newBlock(t)
	conn := must(open(t, "pgx").Conn(ctx))
	defer conn.Close()
	load := func(raw any) error {
		return errorOf(raw.(*stdlib.Conn).Conn().CopyFrom(ctx, pgx.Identifier{"orders"}, []string{"id"}, oneRow()))
	}
	check(palisade.Raw(ctx, conn, load))
	check(palisade.Raw(block, conn, load))
	overtake(lock)
	expectError(t, palisade.Raw(block, conn, load), palisade.ErrLost)
	expect(t, takeOrders(), 2)
}

func TestCopyFromBeforeABlockIsNotWrittenInIt(t *testing.T) {
	block, lock := newBlock(t)
	db := open(t, "postgres")
	must(db.ExecContext(block, "SELECT 1"))
	overtake(lock)
	tx := must(db.Begin())
	stmt := must(tx.Prepare(pq.CopyIn("orders", "id")))
	expectError(t, errorOf(stmt.ExecContext(block, 1)), palisade.ErrRefused)
	must(stmt.Exec())
	check(tx.Commit())
	expect(t, takeOrders(), 0)
}

func TestPoolOfOneTakesATransactionAsTexts(t *testing.T) {
	db := open(t, "postgres")
	db.SetMaxOpenConns(1)
	block, _ := newBlock(t)
	for _, statement := range []string{"BEGIN", insert, "ROLLBACK"} {
		must(db.ExecContext(block, statement))
	}
	expect(t, takeOrders(), 0)
}

func TestConnectorSkipsDeadConnections(t *testing.T) {
	pool := must(sql.Open("postgres", address+" application_name=dead"))
	defer pool.Close()
	pool.SetMaxIdleConns(6)
	var all []*sql.Conn
	for len(all) < 6 {
		all = append(all, must(pool.Conn(ctx)))
	}
	for _, conn := range all {
		check(conn.Close())
	}
	// This waits until each process has ended. Before that, lib/pq could get a reset, which it doesn't call a bad connection.
	must(admin.Exec("SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE application_name = 'dead'"))
	_, lock := newBlock(t)
	must(sql.OpenDB(fence.Connector(pool, lock)).Exec("SELECT 1"))
}

func TestPlainCallsNeedNoSearchPath(t *testing.T) {
	db := open(t, "postgres", "search_path=tenant")
	_, lock := newBlock(t)
	check(fence.Claim(ctx, db, lock))
	tx := must(db.Begin())
	defer tx.Rollback()
	check(fence.Share(ctx, tx, lock))
	check(fence.Admit(ctx, tx, lock))
}

func TestProtectTakesRolesAndOddNames(t *testing.T) {
	block, _ := newBlock(t)
	tx := must(open(t, "postgres").Begin())
	defer tx.Rollback()
	must(tx.Exec(`CREATE TABLE "it's $do$" (); CREATE ROLE go_job; GRANT ALL ON "it's $do$" TO go_job`))
	check(fence.Protect(block, tx, []string{"it's $do$"}, "go_job"))
	expect(t, text(tx.QueryRow("SELECT table_name || roles::text FROM palisade.palisade_rules")), "it's $do${go_job}")
}

func TestLoopOverRowsOfSQLiteCanWrite(t *testing.T) {
	local := palisade.SQLiteFence("*")
	db := must(local.Open("sqlite3", t.TempDir()+"/shop.db?_journal=WAL"))
	defer db.Close()
	check(local.Install(ctx, db))
	_, lock := newBlock(t)
	block := local.Attach(ctx, lock)
	rows := must(db.QueryContext(block, "WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n) SELECT i FROM n"))
	defer rows.Close()
	must(db.ExecContext(block, "CREATE TABLE orders (id)"))
}
