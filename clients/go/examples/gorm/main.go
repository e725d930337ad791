//go:build ignore

// This job stores the number of its run with GORM, under the lock in its argument. The PG variables name the database.
// The function wait_for_second_run stands for slow work, during which `palisade drill` freezes the job.
package main

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"os"

	"github.com/jinzhu/gorm"
	_ "github.com/lib/pq"
	"palisade.example/palisade"
)

func main() {
	client := must(palisade.Connect(palisade.Config{}))
	lock := must(client.Lock(context.Background(), os.Args[1]))
	defer lock.Unlock()
	pool := must(sql.Open("postgres", "sslmode=disable"))
	pool = sql.OpenDB(palisade.PostgresFence(os.Args[1]).Connector(pool, lock))
	db := must(gorm.Open("postgres", pool))

	var run int
	must(run, db.Raw("SELECT nextval('runs')").Row().Scan(&run))
	fmt.Println("ready")
	must(run, db.Exec("SELECT wait_for_second_run()").Error)
	must(run, db.Table("orders").Update("run", run).Error)
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
