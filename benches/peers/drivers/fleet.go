// This driver gives each of many locks a client of its own, as separate processes would. ../fleet.py runs it.
//
//	fleet palisade|etcd ENDPOINTS CLIENTS
//
// It prints "holding" once all locks are held. For each line of its input, it then prints how many have been lost.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
	"palisade.example/palisade"
)

// joiningMax limits the clients that connect at the same time.
const joiningMax = 8

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// hold acquires a lock with a TTL of 10 s, and returns a function that blocks until it is lost.
func hold(service string, endpoints []string, name string) func() {
	ctx := context.Background()
	if service == "palisade" {
		lock := must(must(palisade.Connect(palisade.Config{Endpoints: endpoints})).Lock(ctx, name))
		return func() {
			<-lock.Done()
			_ = lock.Unlock()
		}
	}
	client := must(clientv3.New(clientv3.Config{Endpoints: endpoints}))
	session := must(concurrency.NewSession(client, concurrency.WithTTL(10)))
	must(0, concurrency.NewMutex(session, name).Lock(ctx))
	return func() { <-session.Done() }
}

func main() {
	var lost atomic.Int64
	var joined sync.WaitGroup
	joining := make(chan struct{}, joiningMax)
	for number := must(strconv.Atoi(os.Args[3])); number > 0; number-- {
		joining <- struct{}{}
		joined.Add(1)
		go func(name string) {
			awaitLoss := hold(os.Args[1], strings.Split(os.Args[2], ","), name)
			<-joining
			joined.Done()
			awaitLoss()
			lost.Add(1)
		}(fmt.Sprintf("fleet/%d/%d", os.Getpid(), number))
	}
	joined.Wait()
	fmt.Println("holding")
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		fmt.Println(lost.Load())
	}
}
