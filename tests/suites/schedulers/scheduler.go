// This scheduler has the earliest clock. Its job fails in two of three ticks, so that the others must repeat it.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/go-co-op/gocron"
	"palisade.example/palisade"
)

var errPlanned = errors.New("this run fails")

func runTick(client *palisade.Client) {
	// A timer can fire a little early, or much too late.
	tick := (time.Now().UnixMilli() + 100) / 2000
	ran, err := client.Once(context.Background(), "ticks", fmt.Sprint(tick), func(context.Context, *palisade.Run) error {
		if tick%3 != 0 {
			return errPlanned
		}
		fmt.Println("ran", tick)
		return nil
	})
	if err != nil && !errors.Is(err, errPlanned) {
		log.Print(err)
	} else if !ran {
		fmt.Println("skipped", tick)
	}
}

func main() {
	client, err := palisade.Connect(palisade.Config{TTL: 30 * time.Second})
	if err != nil {
		log.Fatal(err)
	}
	scheduler := gocron.NewScheduler(time.UTC)
	if _, err := scheduler.CronWithSeconds("*/2 * * * * *").Do(runTick, client); err != nil {
		log.Fatal(err)
	}
	scheduler.StartBlocking()
}
