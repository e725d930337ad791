//go:build ignore

// Start this scheduler on several machines. One of them writes the report of each minute.
// It needs gocron, so copy it into your own module, without the first line.
package main

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/go-co-op/gocron"
	"palisade.example/palisade"
)

func main() {
	client, err := palisade.Connect(palisade.Config{})
	if err != nil {
		log.Fatal(err)
	}
	scheduler := gocron.NewScheduler(time.UTC)
	_, err = scheduler.Cron("* * * * *").Do(func() {
		// The key stays the same if the tick comes up to 1 s early or 59 s late.
		key := time.Now().UTC().Add(time.Second).Truncate(time.Minute).Format(time.RFC3339)
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
		defer cancel()
		if _, err := client.Once(ctx, "report", key, report, palisade.HoldMax(time.Minute)); err != nil {
			log.Print(err)
		}
	})
	if err != nil {
		log.Fatal(err)
	}
	scheduler.StartBlocking()
}

func report(ctx context.Context, run *palisade.Run) error {
	fmt.Println("writing", run.IdempotencyKey(), "with token", run.Token())
	return ctx.Err()
}
