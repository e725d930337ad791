// This job increments a counter in SQLite. The database rejects the write if a newer lock holder has stored its token.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os/exec"
	"strconv"
	"strings"

	"palisade.example/palisade"
)

func main() {
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	client, err := palisade.Connect(palisade.Config{})
	if err != nil {
		return err
	}
	// The database checks tokens, so the next holder needs no lock-delay.
	lock, err := client.Lock(ctx, "counter", palisade.LockDelay(0))
	if err != nil {
		return err
	}
	defer lock.Unlock()

	// Store the token before you read. From then on, earlier holders can't change the row.
	value, err := query(`CREATE TABLE IF NOT EXISTS counter AS SELECT 0 AS value, 0 AS token;
		UPDATE counter SET token = %[1]d WHERE token <= %[1]d RETURNING value`, lock.Token())
	if err != nil {
		return err
	}
	fmt.Printf("read %d with token %d; press Enter to write\n", value, lock.Token())
	fmt.Scanln()

	// One statement compares the token and writes, so a freeze can't come between the two.
	value, err = query(`UPDATE counter SET value = %d WHERE token = %d RETURNING value`, value+1, lock.Token())
	if err != nil {
		return err
	}
	fmt.Println("wrote", value)
	return nil
}

// query runs the program sqlite3, so that this job needs no driver. With database/sql, a rejection is sql.ErrNoRows.
func query(sql string, numbers ...any) (int, error) {
	output, err := exec.Command("sqlite3", "counter.db", ".timeout 5000", fmt.Sprintf(sql, numbers...)).CombinedOutput()
	if err != nil {
		return 0, fmt.Errorf("%w: %s", err, output)
	}
	if len(output) == 0 {
		return 0, errors.New("rejected: a newer holder has the counter")
	}
	return strconv.Atoi(strings.TrimSpace(string(output)))
}
