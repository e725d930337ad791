package main

import (
	"database/sql"
	"fmt"
	"log"

	_ "github.com/lib/pq"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	db := must(sql.Open("postgres", ""))
	var run int
	must(run, db.QueryRow("SELECT nextval('runs')").Scan(&run))
	fmt.Println("ready")
	must(db.Exec("SELECT wait_for_second_run()"))
	must(db.Exec("UPDATE orders SET run = $1", run))
}
