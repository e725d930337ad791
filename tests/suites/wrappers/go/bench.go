// This file runs many blocks at the same time on one pool.

package main

import (
	"context"
	"database/sql"
	"math/rand"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"palisade.example/palisade"
)

func bench(r request) (int64, int64) {
	db := scopedPool
	if r.Plain {
		db = pool
	}
	var transactions, failures atomic.Int64
	var workers sync.WaitGroup
	end := time.Now().Add(time.Duration(r.Seconds * float64(time.Second)))
	work := func(label string) {
		defer workers.Done()
		for block := blockOf(holds[label]); time.Now().Before(end); {
			if runRound(block, db, r, label) == nil {
				transactions.Add(1)
			} else {
				failures.Add(1)
				time.Sleep(10 * time.Millisecond)
			}
		}
	}
	workers.Add(r.Connections)
	for worker := 0; worker < r.Connections; worker++ {
		go work(r.Holds[worker%len(r.Holds)])
	}
	workers.Wait()
	return transactions.Load(), failures.Load()
}

func runRound(block context.Context, db *sql.DB, r request, label string) error {
	if r.Lone {
		return runTexts(block, db, r.SQL, label)
	}
	tx, err := db.BeginTx(block, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if err := runTexts(block, tx, r.SQL, label); err != nil {
		return err
	}
	return tx.Commit()
}

func runTexts(block context.Context, db palisade.Execer, all texts, label string) error {
	if label == "" {
		label = "none"
	}
	random := strconv.Itoa(1 + rand.Intn(100000))
	for _, text := range all {
		text = strings.ReplaceAll(text, "{hold}", label)
		if _, err := db.ExecContext(block, strings.ReplaceAll(text, "{random}", random)); err != nil {
			return err
		}
	}
	return nil
}

// requests runs transactions that each take the lock for one write.
func requests(name string, count int) (first error) {
	results := make(chan error)
	for started := 0; started < count; started++ {
		go func() { results <- runRequest(name) }()
	}
	for ended := 0; ended < count; ended++ {
		if err := <-results; first == nil {
			first = err
		}
	}
	return first
}

func runRequest(name string) error {
	tx, err := scopedPool.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if _, err := tx.Exec("SELECT 1"); err != nil {
		return err
	}
	lock, err := client.Lock(ctx, name)
	if err != nil {
		return err
	}
	defer lock.Unlock()
	if _, err := tx.ExecContext(scopedFence.Attach(ctx, lock), "INSERT INTO orders (id) VALUES (0)"); err != nil {
		return err
	}
	if err := lock.Unlock(); err != nil {
		return err
	}
	return tx.Commit()
}
