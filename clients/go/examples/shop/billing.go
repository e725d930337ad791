package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/lib/pq"
)

func (s shop) billEachMinute(ctx context.Context) {
	for range time.Tick(time.Minute) {
		if err := s.bill(ctx); err != nil {
			log.Print(err)
		}
	}
}

func (s shop) bill(ctx context.Context) error {
	lock, err := s.locks.Lock(ctx, "invoices")
	if err != nil {
		return err
	}
	defer lock.Unlock()
	ctx = fence.Attach(ctx, lock)
	const unbilled = "SELECT array_agg(id) FROM orders WHERE id NOT IN (SELECT order_id FROM invoices)"
	var orders []int64
	if err := s.db.QueryRowContext(ctx, unbilled).Scan(pq.Array(&orders)); err != nil {
		return err
	}
	fmt.Println("billing", len(orders), "orders")
	// This wait stands for the payment provider.
	if wait, err := time.ParseDuration(os.Getenv("BILLING_SECONDS") + "s"); err == nil {
		time.Sleep(wait)
	}
	return s.addInvoices(ctx, orders)
}

func (s shop) addInvoices(ctx context.Context, orders []int64) error {
	tx, err := s.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	for _, order := range orders {
		if _, err := tx.ExecContext(ctx, "INSERT INTO invoices (order_id) VALUES ($1)", order); err != nil {
			return err
		}
	}
	return tx.Commit()
}
