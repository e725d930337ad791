// This driver runs the workload W1 with Palisade's Go client, or with the mutex of etcd's. ../src/work/driver.rs describes it.
//
//	cycles palisade|etcd ENDPOINTS TASKS [fleet|unique]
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
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/clientv3/concurrency"
	"palisade.example/palisade"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// connect returns a function that acquires and releases a lock.
func connect(service string, endpoints []string) func(name string) error {
	ctx := context.Background()
	if service == "palisade" {
		client := must(palisade.Connect(palisade.Config{Endpoints: endpoints}))
		return func(name string) error { return must(client.Lock(ctx, name)).Unlock() }
	}
	client := must(clientv3.New(clientv3.Config{Endpoints: endpoints}))
	session := must(concurrency.NewSession(client, concurrency.WithTTL(10)))
	return func(name string) error {
		mutex := concurrency.NewMutex(session, name)
		must(0, mutex.Lock(ctx))
		return mutex.Unlock(ctx)
	}
}

func main() {
	variant := strings.Join(os.Args[4:], "")
	var cycle func(name string) error
	var cycles atomic.Int64
	var started sync.WaitGroup
	started.Add(1)
	for task := must(strconv.Atoi(os.Args[3])); task > 0; task-- {
		name := fmt.Sprintf("w1/%d/%d", os.Getpid(), task)
		if cycle == nil || variant == "fleet" {
			cycle = connect(os.Args[1], strings.Split(os.Args[2], ","))
			// The handshakes must end before the measurement begins.
			must(0, cycle(name))
		}
		go func(cycle func(string) error, prefix string) {
			started.Wait()
			for {
				must(0, cycle(name))
				if count := cycles.Add(1); variant == "unique" {
					name = prefix + strconv.FormatInt(count, 10)
				}
			}
		}(cycle, name+"-")
	}
	started.Done()
	time.Sleep(time.Second)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		fmt.Println(cycles.Load())
	}
}
