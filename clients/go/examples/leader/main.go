// This program takes part in an election. Start it in several terminals, each with its own -address, and stop the leader with Ctrl-C.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"palisade.example/palisade"
)

const election = "scheduler/leader"

func main() {
	address := flag.String("address", "10.0.0.5:8080", "the address that others see while this process leads")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	client, err := palisade.Connect(palisade.Config{})
	if err != nil {
		log.Fatal(err)
	}
	go follow(ctx, client, *address)
	for ctx.Err() == nil {
		// An outage of the cluster must not end the candidacy.
		if err := campaign(ctx, client, *address); err != nil && ctx.Err() == nil {
			log.Print(err)
			time.Sleep(time.Second)
		}
	}
}

// campaign waits for its turn, and then leads for one term.
func campaign(ctx context.Context, client *palisade.Client, address string) error {
	lock, err := client.Lock(ctx, election, palisade.Metadata(address))
	if err != nil {
		return err
	}
	lead(lock.Context(ctx), lock.Token())
	return lock.Unlock()
}

// follow prints the address of each other leader. A real follower would forward its requests there.
func follow(ctx context.Context, client *palisade.Client, address string) {
	err := client.Observe(ctx, election, func(leader *palisade.Holder) {
		if leader != nil && leader.Metadata != address {
			fmt.Println("following", leader.Metadata)
		}
	})
	if ctx.Err() == nil {
		log.Print(err)
	}
}

// lead stands for the work of the leader. It must return only after all that work has stopped.
func lead(ctx context.Context, token int64) {
	fmt.Println("leading with token", token)
	<-ctx.Done()
	fmt.Println("no longer leading")
}
