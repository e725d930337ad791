package main

import (
	"context"
	"database/sql"
	"fmt"

	_ "github.com/lib/pq"
	"palisade.example/palisade"
)

var fence = palisade.PostgresFence("invoices")

const schema = `CREATE TABLE IF NOT EXISTS orders (id serial PRIMARY KEY, item text);
	CREATE TABLE IF NOT EXISTS invoices (id serial PRIMARY KEY, order_id int)`

type shop struct {
	db    *sql.DB
	locks *palisade.Client
}

func openShop() (s shop, err error) {
	if s.db, err = fence.Open("postgres", "sslmode=disable"); err != nil {
		return s, err
	}
	s.db.SetMaxOpenConns(10)
	s.locks, err = palisade.Connect(palisade.Config{})
	return s, err
}

func (s shop) migrate(ctx context.Context) error {
	if _, err := s.db.ExecContext(ctx, schema); err != nil {
		return fmt.Errorf("could not create the tables: %w", err)
	}
	return fence.Protect(ctx, s.db, []string{"invoices"})
}
