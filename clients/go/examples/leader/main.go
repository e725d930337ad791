// This program takes part in an election. Start it in several terminals, and stop the leader with Ctrl-C.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"

	"palisade.example/palisade"
)

func main() {
	address := flag.String("address", "10.0.0.5:8080", "the address that others see while this process leads")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	client, err := palisade.Connect(palisade.Config{})
	if err != nil {
		log.Fatal(err)
	}
	for ctx.Err() == nil {
		lock, err := client.Lock(ctx, "scheduler/leader", palisade.Metadata(*address))
		if err != nil {
			log.Fatal(err)
		}
		lead(lock.Context(ctx), lock.Token())
		if err := lock.Unlock(); err != nil {
			log.Print(err)
		}
	}
}

// lead stands for the work of the leader. It must return only after all that work has stopped.
func lead(ctx context.Context, token int64) {
	fmt.Println("leading with token", token)
	<-ctx.Done()
	fmt.Println("no longer leading")
}
