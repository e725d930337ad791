// These tests use a driver that records its statements. tests/suites/wrappers has the scenarios with real databases.

package palisade

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"encoding/base64"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const testCluster = "0123456789abcdef0123456789abcdef"

// A recorder is a database with one connection. Its queries return rows rows.
type recorder struct {
	driver.Conn
	// words has the first word of each statement.
	words    []string
	failures map[string]error
	rows     int
}

func (r *recorder) Connect(context.Context) (driver.Conn, error) { return r, nil }
func (r *recorder) Driver() driver.Driver                        { return nil }
func (r *recorder) Close() error                                 { return nil }
func (r *recorder) Columns() []string                            { return []string{"number"} }

func (r *recorder) ExecContext(_ context.Context, text string, _ []driver.NamedValue) (driver.Result, error) {
	word := strings.Fields(text)[0]
	r.words = append(r.words, word)
	return driver.RowsAffected(1), r.failures[word]
}

func (r *recorder) QueryContext(ctx context.Context, text string, _ []driver.NamedValue) (driver.Rows, error) {
	if strings.Contains(text, "@@global.read_only") {
		return &recorder{rows: 1}, nil
	}
	_, err := r.ExecContext(ctx, text, nil)
	return r, err
}

func (r *recorder) Next(row []driver.Value) error {
	if r.rows == 0 {
		return io.EOF
	}
	r.rows--
	row[0] = int64(r.rows)
	return nil
}

func (r *recorder) take() string {
	words := strings.Join(r.words, " ")
	r.words = nil
	return words
}

// inherit returns a hold of slot 2. It has no context, so a report fails without a request.
func inherit(t *testing.T, name, mode string) *InheritedLock {
	claims := toJSON(map[string]string{"iss": "palisade:" + testCluster, "mode": mode})
	t.Setenv("PALISADE_SEQUENCER", "a."+base64.RawURLEncoding.EncodeToString(claims)+".b")
	t.Setenv("PALISADE_CONTEXT", filepath.Join(t.TempDir(), "missing.json"))
	t.Setenv("PALISADE_LOCK", name)
	t.Setenv("PALISADE_TOKEN", "7")
	t.Setenv("PALISADE_SLOT", "2")
	hold, err := FromEnvironment()
	must(t, err)
	return hold
}

// wrapRecorder returns a pool that has claimed.
func wrapRecorder(t *testing.T, hold Hold) (*sql.DB, *recorder) {
	base := &recorder{failures: map[string]error{}}
	db := sql.OpenDB(MySQLFence("orders").Connector(sql.OpenDB(base), hold))
	must(t, db.Ping())
	expect(t, "the claim", base.take(), "CALL COMMIT SET")
	return db, base
}

func nameOf(err error) string {
	var failure *Error
	if errors.As(err, &failure) {
		return failure.Name
	}
	return ""
}

func TestSchemasAreThoseOfTheAdapters(t *testing.T) {
	for _, fence := range []*Fence{PostgresFence("a"), MySQLFence("a"), SQLiteFence("a")} {
		original := "../../crates/fence/src/adapters/" + string(fence.store) + ".sql"
		expect(t, "the folder sql has a copy of "+original, fence.Schema() == readFile(t, original), true)
	}
}

func TestFenceAcceptsOnlyItsOwnHolds(t *testing.T) {
	for _, each := range []struct {
		lock, mode, want string
		change           func(*Fence)
	}{
		{lock: "orders"}, {lock: "orders/shards"}, {lock: "customers/7"},
		{lock: "orders/7", want: "WRONG_LOCK"}, {lock: "customers", want: "WRONG_LOCK"},
		{lock: "orders", mode: "s", want: "WRONG_MODE"},
		{lock: "orders", mode: "s", change: func(f *Fence) { f.SharedWriters = true }},
		{lock: "orders", want: "WRONG_SLOT", change: func(f *Fence) { f.Capacity = 2 }},
		{lock: "orders", change: func(f *Fence) { f.Cluster = testCluster }},
		{lock: "orders", want: "WRONG_CLUSTER", change: func(f *Fence) { f.Cluster = strings.Repeat("0", 32) }},
		{lock: "orders", want: "BAD_ARGUMENT", change: func(f *Fence) { f.Cluster = "A" }},
	} {
		fence, base := MySQLFence("orders", "customers/*"), &recorder{}
		if each.change != nil {
			each.change(fence)
		}
		_, err := sql.OpenDB(fence.Connector(sql.OpenDB(base), inherit(t, each.lock, each.mode))).Exec("UPDATE t")
		expect(t, "the error for "+each.lock, nameOf(err), each.want)
		expect(t, "the statement ran", contains(base.words, "UPDATE"), each.want == "")
	}
}

func TestRejectionHasBothTokensAndEndsTheHold(t *testing.T) {
	logged.allow("could not report the rejected write to mysql: palisade: BAD_CONTEXT")
	hold := inherit(t, "orders", "")
	db, base := wrapRecorder(t, hold)
	base.failures["CALL"] = errors.New("Error 30412: palisade: stale token 7, the lowest accepted is 9; acquire the lock again")
	_, err := db.Exec("UPDATE t")
	var stale *StaleTokenError
	expect(t, "the write is rejected", errors.As(err, &stale), true)
	expect(t, "the rejection", *stale, StaleTokenError{"orders", 2, 7, 9})
	expect(t, "the hold is lost", errors.Is(hold.Err(), ErrLost), true)
	expect(t, "the statements", base.take(), "START CALL ROLLBACK SET")
}

func TestTextOfAUsersErrorIsNoRejection(t *testing.T) {
	hold := inherit(t, "orders", "")
	db, base := wrapRecorder(t, hold)
	base.failures["UPDATE"] = errors.New("Duplicate entry 'palisade: stale token'")
	_, err := db.Exec("UPDATE t")
	expect(t, "the error is the driver's", err == base.failures["UPDATE"], true)
	must(t, hold.Err())
}

func TestBrokenCommitIsNotRepeated(t *testing.T) {
	db, base := wrapRecorder(t, inherit(t, "orders", ""))
	base.failures["COMMIT"] = driver.ErrBadConn
	_, err := db.Exec("UPDATE t")
	expect(t, "the write fails", err != nil, true)
	expect(t, "the statements", base.take(), "START CALL UPDATE COMMIT")
}

func TestFailedRestoreOfTheTimeoutKeepsTheCommit(t *testing.T) {
	db, base := wrapRecorder(t, inherit(t, "orders", ""))
	base.failures["SET"] = driver.ErrBadConn
	_, err := db.Exec("UPDATE t")
	must(t, err)
	expect(t, "the statements", base.take(), "START CALL UPDATE COMMIT SET")
}

func TestTimeoutIsRestoredOncePerCheckout(t *testing.T) {
	base, fence, ctx := &recorder{}, MySQLFence("orders"), context.Background()
	conn, err := sql.OpenDB(fence.Wrap(base)).Conn(ctx)
	must(t, err)
	must(t, execAll(fence.Attach(ctx, inherit(t, "orders", "")), conn, "UPDATE t", "UPDATE t"))
	must(t, execAll(ctx, conn, "DELETE", "DELETE"))
	must(t, conn.Close())
	expect(t, "the statements", base.take(), "CALL COMMIT START CALL UPDATE COMMIT START CALL UPDATE COMMIT SET DELETE DELETE")
}

func TestClaimOnAPoolRestoresTheTimeout(t *testing.T) {
	base := &recorder{}
	must(t, MySQLFence("orders").Claim(context.Background(), sql.OpenDB(base), inherit(t, "orders", "")))
	expect(t, "the statements", base.take(), "CALL COMMIT SET")
}

func TestCommitFailsAfterASilentRollback(t *testing.T) {
	db, base := wrapRecorder(t, inherit(t, "orders", ""))
	tx, err := db.Begin()
	must(t, err)
	base.failures["UPDATE"] = errors.New("Deadlock found")
	_, _ = tx.Exec("UPDATE t")
	base.failures["CALL"] = errors.New("palisade: palisade_share ran outside a transaction")
	expect(t, "the error", nameOf(tx.Commit()), "CANNOT_DECIDE")
}

func TestLongResultCommitsAfterItsLastRow(t *testing.T) {
	db, base := wrapRecorder(t, inherit(t, "orders", ""))
	base.rows = 2 * readAheadMax
	base.failures["COMMIT"] = errors.New("the disk is full")
	rows, err := db.Query("SELECT a")
	must(t, err)
	expect(t, "the statements", base.take(), "START CALL SELECT")
	count := 0
	for rows.Next() {
		count++
	}
	expect(t, "the rows", count, 2*readAheadMax)
	expect(t, "the error is the commit's", rows.Err() == base.failures["COMMIT"], true)
}

func TestOpenRowsBlockOtherStatements(t *testing.T) {
	db, base := wrapRecorder(t, inherit(t, "orders", ""))
	base.rows = 2
	tx, err := db.Begin()
	must(t, err)
	rows, err := tx.Query("SELECT a")
	must(t, err)
	_, err = tx.Exec("UPDATE t")
	expect(t, "the statement is refused", errors.Is(err, ErrRefused), true)
	must(t, rows.Close())
	must(t, tx.Commit())
	expect(t, "the statements", base.take(), "START CALL SELECT COMMIT SET")
}

func TestInheritedLockEndsWithItsFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "sequencer")
	must(t, os.WriteFile(file, nil, 0o600))
	t.Setenv("PALISADE_SEQUENCER_FILE", file)
	db, base := wrapRecorder(t, inherit(t, "orders", ""))
	must(t, os.Remove(file))
	_, err := db.Exec("UPDATE t")
	expect(t, "the hold is lost", errors.Is(err, ErrLost), true)
	expect(t, "the statements", base.take(), "")
}

func TestInheritedLockTakesANewSequencerFromItsFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "sequencer")
	must(t, os.WriteFile(file, []byte("new.other.new\n"), 0o600))
	t.Setenv("PALISADE_SEQUENCER_FILE", file)
	hold := inherit(t, "orders", "")
	expect(t, "the sequencer", hold.Sequencer(), os.Getenv("PALISADE_SEQUENCER"))
	latest := "new" + hold.Sequencer() + "new"
	must(t, os.WriteFile(file, []byte(latest+"\n"), 0o600))
	expect(t, "the sequencer", hold.Sequencer(), latest)
}

func TestEnvironmentNamesItsLocks(t *testing.T) {
	inherit(t, "orders", "")
	t.Setenv("PALISADE_HELD", `[{"lock": "stock", "slot": 1, "token": 5, "sequencer": ""}]`)
	other, err := FromEnvironment("stock")
	must(t, err)
	expect(t, "the token", other.Token(), 5)
	_, err = FromEnvironment("missing")
	expect(t, "the error for another lock", nameOf(err), "BAD_ARGUMENT")
	t.Setenv("PALISADE_TOKEN", "")
	_, err = FromEnvironment()
	expect(t, "the error without a token", nameOf(err), "BAD_ARGUMENT")
}

func TestStatementOutsideABlockIsSentAlone(t *testing.T) {
	base := &recorder{}
	db := sql.OpenDB(MySQLFence("orders").Wrap(base))
	must(t, execAll(context.Background(), db, "TRUNCATE t", "UPDATE t"))
	expect(t, "the statements", base.take(), "TRUNCATE UPDATE")
}

func TestOnlyPlainReadsCannotWrite(t *testing.T) {
	for text, want := range map[string]bool{
		"SELECT count(*) FROM t WHERE a IN (1) FOR UPDATE": false,
		"SELECT 'DELETE'":                    false,
		"SELECT bill()":                      true,
		"SELECT 1; TRUNCATE t":               true,
		"WITH d AS (DELETE FROM t) SELECT 1": true,
	} {
		expect(t, text, postgres.mayWrite(text), want)
	}
}
