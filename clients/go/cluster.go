package palisade

import (
	"context"
	"encoding/json"
	"fmt"
	"sync/atomic"
	"time"
)

const (
	patienceMax = 2 * time.Second
	// copiesMax limits the open copies of a call at one node. A second copy helps if the first connection is silently dead.
	copiesMax = 2
	// refusalMax is how long all nodes may refuse a call. A new access token reaches the nodes one after the other.
	refusalMax = 3 * time.Second
	// doubtMax replaces refusalMax after a connection broke during the call, because the request may be in a queue.
	doubtMax = time.Minute
)

func renewPatience(ttl time.Duration) time.Duration {
	return shorter(patienceMax, longer(250*time.Millisecond, ttl/10))
}

// lockPatience allows for the third of the TTL after which a node responds to a waiter.
func lockPatience(ttl time.Duration) time.Duration { return ttl/3 + time.Second }

// nextPause returns the pause after another failure. Waiters pause longer than renewals, so they don't overload a slow cluster.
func nextPause(pause, patience time.Duration) time.Duration {
	longest := shorter(time.Second, patience/4)
	return shorter(pause+longest/5, longest)
}

// limits say how long a call continues.
type limits struct {
	// patience is how long the call waits for one node before it also asks the next.
	patience time.Duration
	// timeout is 0 if only the context limits the call.
	timeout time.Duration
	// outlastsOutages lets the call continue while no node is reachable.
	outlastsOutages bool
	// onFailure gets the error of each copy. It can be nil.
	onFailure func(*Error)
}

// A cluster chooses the nodes for each call.
type cluster struct {
	endpoints []string
	transport *transport
	// preferred is the index of the endpoint that answered last.
	preferred atomic.Int32
}

func newCluster(initial *settings) *cluster {
	return &cluster{endpoints: initial.endpoints, transport: newTransport(initial)}
}

type outcome struct {
	node    int
	reply   *response
	failure *Error
}

// call sends copies of a request to one node after the other, and returns the first answer. All requests are idempotent.
// Slow copies stay open, because canceling them would prevent any progress on a slow network.
func (c *cluster) call(parent context.Context, operation string, request any, limits limits) (*response, error) {
	body, err := json.Marshal(request)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(parent)
	defer cancel()
	if limits.timeout > 0 {
		defer time.AfterFunc(limits.timeout, cancel).Stop()
	}
	attempts := attempts{nodes: make([]nodeState, len(c.endpoints)), next: int(c.preferred.Load())}
	outcomes := make(chan outcome, copiesMax*len(c.endpoints))
	timer := time.NewTimer(0)
	defer func() { timer.Stop() }()
	for pause := time.Duration(0); ; {
		select {
		case <-ctx.Done():
			return nil, attempts.interrupted(parent.Err(), limits.timeout)
		case <-timer.C:
			timer.Reset(limits.patience)
			if node, ok := attempts.start(); ok {
				go func() {
					reply, failure := c.transport.post(ctx, c.endpoints[node], operation, body, limits.patience+callTimeout)
					if ctx.Err() == nil {
						outcomes <- outcome{node, reply, failure}
					}
				}()
			}
		case result := <-outcomes:
			if result.failure == nil || result.failure.isFinal() {
				c.preferred.Store(int32(result.node))
			}
			if result.failure == nil {
				return result.reply, nil
			}
			// The first network error of a node adds no pause, so that even a short call tries all nodes.
			if result.failure.status != 0 || attempts.nodes[result.node].failure != nil {
				pause = nextPause(pause, limits.patience)
			}
			if err := attempts.fail(result, limits); err != nil {
				return nil, err
			}
			timer.Stop()
			timer = time.NewTimer(pause)
		}
	}
}

type nodeState struct {
	openCopies int
	// failure is the last error of the node, or nil.
	failure *Error
}

// attempts remembers what happened to the copies of one call.
type attempts struct {
	nodes []nodeState
	next  int
	// refusedSince is zero unless all nodes are unreachable or deny access.
	refusedSince time.Time
	mayBeQueued  bool
}

// start returns the next of the nodes with the fewest open copies.
func (a *attempts) start() (node int, ok bool) {
	for copies := 0; copies < copiesMax; copies++ {
		for offset := range a.nodes {
			if node = (a.next + offset) % len(a.nodes); a.nodes[node].openCopies == copies {
				a.nodes[node].openCopies++
				a.next = node + 1
				return node, true
			}
		}
	}
	return 0, false
}

// fail records a failed copy. It returns an error if the call must end.
func (a *attempts) fail(result outcome, limits limits) error {
	if limits.onFailure != nil {
		limits.onFailure(result.failure)
	}
	if result.failure.isFinal() {
		return result.failure
	}
	a.nodes[result.node].openCopies--
	a.nodes[result.node].failure = result.failure
	a.mayBeQueued = a.mayBeQueued || result.failure.mayHaveArrived
	denials := 0
	for _, node := range a.nodes {
		switch {
		case node.failure != nil && node.failure.isDenial():
			denials++
		case node.failure == nil || node.failure.Name != unavailable:
			a.refusedSince = time.Time{}
			return nil
		}
	}
	if a.refusedSince.IsZero() {
		a.refusedSince = time.Now()
	}
	refused := time.Since(a.refusedSince)
	// One wrong endpoint must not end a wait while the other nodes restart.
	isOutage := denials <= len(a.nodes)/2
	if refused < refusalMax || isOutage && (limits.outlastsOutages || a.mayBeQueued && refused < doubtMax) {
		return nil
	}
	return a.clearestFailure()
}

// clearestFailure prefers the response of a node to a TLS error, and that to a network error. It can return nil.
func (a *attempts) clearestFailure() (clearest *Error) {
	for _, node := range a.nodes {
		if node.failure != nil && (clearest == nil || clearest.Name == unavailable || node.failure.status != 0) {
			clearest = node.failure
		}
	}
	return clearest
}

// interrupted returns the error of a call that ran out of time. reason is the error of the caller's context, or nil.
func (a *attempts) interrupted(reason error, timeout time.Duration) error {
	failure := a.clearestFailure()
	switch {
	case reason == context.DeadlineExceeded && !a.refusedSince.IsZero():
		// Otherwise the caller would assume that somebody else holds the lock.
		return failure
	case reason != nil && failure != nil:
		return fmt.Errorf("palisade: %w, after %s", reason, failure.describe())
	case reason != nil:
		return reason
	case failure != nil:
		return failure
	}
	return unreachable("no node responded within %v", timeout)
}
