package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"time"
)

// flood checks the sequencers in a file from many goroutines, and fails unless all are current.
func flood(c command) (message, error) {
	content, err := os.ReadFile(c.File)
	if err != nil {
		return nil, err
	}
	holds := strings.Split(strings.TrimSpace(string(content)), "\n")
	var count atomic.Int64
	began := time.Now()
	work := func() error {
		for time.Since(began) < c.Duration*time.Millisecond {
			lock, sequencer, _ := strings.Cut(holds[int(count.Add(1)-1)%len(holds)], " ")
			result, err := client.Check(context.Background(), sequencer, lock)
			if err != nil {
				return err
			}
			if !result.IsCurrent() {
				return fmt.Errorf("%w: %s", errJob, result.Message)
			}
		}
		return nil
	}
	outcomes := make(chan error, c.Workers)
	for worker := 0; worker < c.Workers; worker++ {
		go func() { outcomes <- work() }()
	}
	for worker := 0; worker < c.Workers && err == nil; worker++ {
		err = <-outcomes
	}
	return message{"checks": count.Load(), "elapsed_ms": time.Since(began).Milliseconds()}, err
}
