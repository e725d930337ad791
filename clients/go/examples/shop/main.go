// The shop takes orders, and bills them each minute. The PG variables name its database.
package main

import (
	"context"
	"errors"
	"log"
	"net/http"
	"os"
	"strings"
)

func main() {
	if err := run(context.Background(), strings.Join(os.Args[1:], " ")); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, command string) error {
	s, err := openShop()
	if err != nil {
		return err
	}
	defer s.db.Close()
	switch command {
	case "migrate":
		return s.migrate(ctx)
	case "job":
		return s.bill(ctx)
	case "serve":
		go s.billEachMinute(ctx)
		return http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), s.routes())
	}
	return errors.New("usage: shop migrate|job|serve")
}
