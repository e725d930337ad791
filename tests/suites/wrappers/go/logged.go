// This file marks the errors that the client and the drivers log, so that they fail the running test.

package main

import (
	"bytes"
	"fmt"
	"log"
	"os"

	"github.com/go-sql-driver/mysql"
)

type errorLog struct{}

func (errorLog) Write(line []byte) (int, error) {
	prefix := "LOGGED ERROR: "
	// Go's log has no levels, and this line is only a warning.
	if bytes.Contains(line, []byte("DDL is not fenced")) {
		prefix = ""
	}
	_, err := fmt.Fprintf(os.Stderr, "%s%s", prefix, line)
	return len(line), err
}

// markLoggedErrors needs no hook for a panic in another goroutine, because that ends the actor.
func markLoggedErrors() {
	log.SetOutput(errorLog{})
	check(mysql.SetLogger(log.New(errorLog{}, "mysql: ", 0)))
}
