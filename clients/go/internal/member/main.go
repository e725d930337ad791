// This program is a member of a group for tests/suites/shards, whose members.py describes its arguments and its output.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os/signal"
	"syscall"
	"time"

	"palisade.example/palisade"
)

func main() {
	name, group, count := flag.String("client-name", "", ""), flag.String("group", "", ""), flag.Int("count", 0, "")
	ttl, delay := flag.Duration("ttl", 0, ""), flag.Duration("lock-delay", 0, "")
	behavior := flag.String("behavior", "", "")
	poisoned := flag.Int("poisoned", -1, "")
	flag.Parse()
	client, err := palisade.Connect(palisade.Config{TTL: *ttl, ClientName: *name})
	if err != nil {
		log.Fatal(err)
	}
	work := func(ctx context.Context, shard *palisade.Lock) {
		for ; ; time.Sleep(250 * time.Millisecond) {
			fmt.Println(shard.Slot(), shard.Token())
			if *behavior == "return" || shard.Slot() == *poisoned || ctx.Err() != nil && *behavior != "hang" {
				return
			}
		}
	}
	options := []palisade.Option{palisade.LockDelay(*delay)}
	if *behavior == "hang" {
		options = append(options, palisade.HandoverTimeout(time.Second))
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	if err := client.OwnShards(ctx, *group, *count, work, options...); err != nil {
		log.Fatal(err)
	}
}
