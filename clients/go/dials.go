// This file limits how many connections a process opens to one endpoint at a time. If a process has many clients, their TLS
// handshakes would otherwise share its CPU time until all are late, and each late one would cause another.

package palisade

import (
	"context"
	"errors"
	"sync"
	"time"
)

const (
	dialsMax = 4
	// dialBacklogMin is the length of a queue from which on optional connections are put off.
	dialBacklogMin = 32
	// dialTurnMax ends the turn of a dial that hangs, for example at a frozen node behind a load balancer.
	dialTurnMax = 500 * time.Millisecond
)

// dials has a queue for each endpoint that is being dialed.
var dials = struct {
	sync.Mutex
	queues map[string]*dialQueue
}{queues: map[string]*dialQueue{}}

type dialQueue struct {
	turns chan struct{}
	// users counts the dials that have a turn or wait for one.
	users int
}

// callEnded is the context key of a channel that closes when a call has its result.
type callEnded struct{}

// awaitDialTurn returns the function that ends the turn. It gives up if the call no longer needs the connection.
func awaitDialTurn(ctx context.Context, endpoint string) (end func(), err error) {
	queue := countDial(endpoint, 1)
	ended, _ := ctx.Value(callEnded{}).(chan struct{})
	select {
	case queue.turns <- struct{}{}:
		leave := func() {
			<-queue.turns
			countDial(endpoint, -1)
		}
		timer := time.AfterFunc(dialTurnMax, leave)
		return func() {
			if timer.Stop() {
				leave()
			}
		}, nil
	case <-ctx.Done():
	case <-ended:
	}
	countDial(endpoint, -1)
	return nil, errors.New("this process was still opening other connections to it")
}

func countDial(endpoint string, change int) *dialQueue {
	dials.Lock()
	defer dials.Unlock()
	queue := dials.queues[endpoint]
	if queue == nil {
		queue = &dialQueue{turns: make(chan struct{}, dialsMax)}
		dials.queues[endpoint] = queue
	}
	if queue.users += change; queue.users == 0 {
		delete(dials.queues, endpoint)
	}
	return queue
}

// hasDialBacklog reports whether a connection to this endpoint should be put off unless a call needs it.
func hasDialBacklog(endpoint string) bool {
	dials.Lock()
	defer dials.Unlock()
	queue := dials.queues[endpoint]
	return queue != nil && queue.users >= dialBacklogMin
}
