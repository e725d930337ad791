package drivers

import (
	"context"
	"database/sql"
	"fmt"
	"testing"

	"github.com/jackc/pgconn"
	"github.com/jackc/pgx/v4"
	"palisade.example/palisade"
)

// entryPoints returns each way to run a statement with inner as the innermost hold.
func entryPoints(t *testing.T, inner *palisade.Lock) map[string]func(outer context.Context, text string) error {
	scoped, native := open(t, "postgres"), openPgx(t, 2)
	bound := sql.OpenDB(fence.Connector(admin, inner))
	boundPgx := palisade.WrapPgx[pgconn.CommandTag, pgx.Rows, pgx.Row](fence, plainPgx(t, 1).Begin, inner)
	return map[string]func(context.Context, string) error{
		"Open": func(outer context.Context, text string) error {
			return errorOf(scoped.ExecContext(fence.Attach(outer, inner), text))
		},
		"another fence object": func(outer context.Context, text string) error {
			return errorOf(scoped.ExecContext(palisade.PostgresFence(inner.Name()).Attach(outer, inner), text))
		},
		"pgx": func(outer context.Context, text string) error {
			return errorOf(native.Exec(fence.Attach(outer, inner), text))
		},
		"Connector": func(outer context.Context, text string) error { return errorOf(bound.ExecContext(outer, text)) },
		"WrapPgx":   func(outer context.Context, text string) error { return errorOf(boundPgx.Exec(outer, text)) },
		"transaction of WrapPgx": func(outer context.Context, text string) error {
			tx := must(boundPgx.Begin(ctx))
			defer tx.Rollback(ctx)
			if _, err := tx.Exec(outer, text); err != nil {
				return err
			}
			return tx.Commit(ctx)
		},
	}
}

func TestEachEntryPointChecksBothHolds(t *testing.T) {
	_, inner := newBlock(t)
	for name, run := range entryPoints(t, inner) {
		t.Run(name, func(t *testing.T) {
			outer, lock := newBlock(t)
			check(run(outer, insert))
			overtake(lock)
			expectError(t, run(outer, insert), palisade.ErrLost)
			expectError(t, run(outer, "VACUUM orders"), palisade.ErrLost)
			check(inner.Err())
			expect(t, takeOrders(), 1)
		})
	}
}

func TestInnerHoldOfAnotherFenceObjectIsChecked(t *testing.T) {
	outer, _ := newBlock(t)
	_, inner := newBlock(t)
	overtake(inner)
	expectError(t, entryPoints(t, inner)["another fence object"](outer, insert), palisade.ErrLost)
}

func TestSlotsOfOneSemaphoreAreSeparateHolds(t *testing.T) {
	name := newName()
	first, second := must(client.Lock(ctx, name, palisade.Capacity(2))), must(client.Lock(ctx, name, palisade.Capacity(2)))
	defer first.Unlock()
	defer second.Unlock()
	block := fence.Attach(fence.Attach(ctx, first), second)
	expect(t, text(open(t, "postgres").QueryRowContext(block, tokens)), fmt.Sprint(first.Token(), second.Token()))
}

func TestSharedHoldMayOnlyEncloseAWriter(t *testing.T) {
	shared := must(client.Lock(ctx, newName(), palisade.Shared()))
	defer shared.Unlock()
	_, exclusive := newBlock(t)
	db, reading := open(t, "postgres"), fence.Attach(ctx, shared)
	writing := fence.Attach(reading, exclusive)
	tx := must(db.BeginTx(writing, nil))
	defer tx.Rollback()
	must(tx.Exec(insert))
	expect(t, errorOf(tx.ExecContext(reading, insert)) != nil, true)
	check(tx.Rollback())
	overtake(shared)
	expectError(t, errorOf(db.ExecContext(writing, insert)), palisade.ErrLost)
}

func TestOuterHoldOfAnotherLockIsIgnored(t *testing.T) {
	_, other := newBlock(t)
	_, own := newBlock(t)
	narrow := palisade.PostgresFence(own.Name())
	db := must(narrow.Open("postgres", address))
	defer db.Close()
	expect(t, text(db.QueryRowContext(narrow.Attach(narrow.Attach(ctx, other), own), tokens)), fmt.Sprint(own.Token()))
}

func TestOuterHoldCanBeReleasedInATransaction(t *testing.T) {
	db := open(t, "postgres")
	for _, hasContext := range []bool{false, true} {
		outer, lock := newBlock(t)
		_, inner := newBlock(t)
		block := fence.Attach(outer, inner)
		tx := must(db.BeginTx(block, nil))
		check(lock.Unlock())
		overtake(lock)
		if !hasContext {
			block = ctx
		}
		must(tx.ExecContext(block, insert))
		check(tx.Commit())
	}
	expect(t, takeOrders(), 2)
}

func TestSiblingsInsideOneScopeTakeTurns(t *testing.T) {
	outer, _ := newBlock(t)
	_, first := newBlock(t)
	_, second := newBlock(t)
	tx := must(open(t, "postgres").BeginTx(outer, nil))
	defer tx.Rollback()
	must(tx.ExecContext(fence.Attach(outer, first), insert))
	expectError(t, errorOf(tx.ExecContext(fence.Attach(outer, second), insert)), palisade.ErrRefused)
	check(first.Unlock())
	must(tx.ExecContext(fence.Attach(outer, second), insert))
	must(tx.ExecContext(outer, insert))
	check(tx.Commit())
	expect(t, takeOrders(), 3)
}

func TestScopeOfAnotherFenceKeepsAReleasedHold(t *testing.T) {
	block, lock := newBlock(t)
	_, other := newBlock(t)
	check(lock.Unlock())
	block = palisade.MySQLFence("*").Attach(block, other)
	expectError(t, errorOf(open(t, "postgres").ExecContext(block, insert)), palisade.ErrUnlocked)
}
