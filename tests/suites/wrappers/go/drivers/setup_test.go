// These tests cover what the actor's protocol can't express. test_go.py gives them a cluster and a database in PostgreSQL.
package drivers

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"palisade.example/palisade"
)

const (
	insert = "INSERT INTO orders (id) VALUES (1)"
	// tokens returns the tokens that the transaction has checked.
	tokens = "SELECT coalesce(string_agg(token::text, ' ' ORDER BY token), '') FROM palisade_holds(current_setting('palisade.shared', true))"
)

var (
	ctx     = context.Background()
	address = os.ExpandEnv("host=$PGHOST port=$PGPORT user=$PGUSER dbname=$PGDATABASE sslmode=disable")
	client  = must(palisade.Connect(palisade.Config{}))
	fence   = palisade.PostgresFence("*")
	admin   = must(sql.Open("postgres", address))
	names   = 0
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func errorOf[T any](_ T, err error) error { return err }

func expect[T comparable](t *testing.T, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func expectError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got the error %v, want %v", got, want)
	}
}

func text(row interface{ Scan(...any) error }) (value string) {
	check(row.Scan(&value))
	return value
}

// takeOrders deletes the committed orders, and returns their number.
func takeOrders() int64 { return must(must(admin.Exec("DELETE FROM orders")).RowsAffected()) }

func newName() string {
	names++
	return fmt.Sprint("drivers/", os.Getpid(), "/", names)
}

func newBlock(t *testing.T) (context.Context, *palisade.Lock) {
	lock := must(client.Lock(ctx, newName()))
	t.Cleanup(func() { _ = lock.Unlock() })
	return fence.Attach(ctx, lock), lock
}

func overtake(lock *palisade.Lock) {
	must(admin.Exec("SELECT palisade_claim($1, $2, 0, $3)", must(client.ClusterID(ctx)), lock.Name(), lock.Token()+1000))
}

func open(t *testing.T, driver string, options ...string) *sql.DB {
	takeOrders()
	db := must(fence.Open(driver, address+" "+strings.Join(options, " ")))
	t.Cleanup(func() { db.Close() })
	return db
}
