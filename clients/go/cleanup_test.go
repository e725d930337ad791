// These tests cover MySQL connections on which the fence's own statements fail.

package palisade

import (
	"context"
	"database/sql"
	"errors"
	"testing"
)

func TestRawRefusesAConnectionThatKeepsItsToken(t *testing.T) {
	base, fence := &recorder{failures: map[string]error{}}, MySQLFence("orders")
	conn, err := sql.OpenDB(fence.Wrap(base)).Conn(context.Background())
	must(t, err)
	defer conn.Close()
	_, err = conn.ExecContext(fence.Attach(context.Background(), inherit(t, "orders", "x")), "UPDATE orders")
	must(t, err)
	base.failures["SET"] = errors.New("planted")
	hasRun := false
	err = Raw(context.Background(), conn, func(any) error {
		hasRun = true
		return nil
	})
	expect(t, "the work was refused", err != nil && !hasRun, true)
}

// After a failover, a hold that has claimed on the writer can reach a reader with its check.
func TestCheckOnAReaderIsExplained(t *testing.T) {
	for _, text := range []string{
		"Error 1290: The MariaDB server is running with the --read-only option so it cannot execute this statement",
		"Error 1036: Table 'palisade_marks' is read only",
		"Error 1836 (HY000): Running in read-only mode",
		"Error 1874 (HY000): InnoDB is in read only mode.",
	} {
		db, base := wrapRecorder(t, inherit(t, "orders", "x"))
		base.failures["CALL"] = errors.New(text)
		_, err := db.Exec("UPDATE orders")
		expect(t, text, errors.Is(err, errReplica), true)
	}
}
