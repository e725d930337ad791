// This file moves a client whose checks are slow to a faster node. docs/internals/checks.md explains the rules, which all clients
// share.

package palisade

import (
	"context"
	"sync"
	"time"
)

const (
	// A request is slow if its caller gave up and it took abandonedAfter, or if it took slowAfter.
	abandonedAfter, slowAfter = 10 * time.Millisecond, 100 * time.Millisecond
	// After a comparison, only requests whose callers gave up count as slow for quietTime.
	quietTime = time.Minute
	// The nodes are compared once requests have been slow for slowPatience, without fastRequests in a row.
	slowPatience, fastRequests = time.Second, 20
	// Any principal may make this call. It takes the same path through the leader as a check, and lists nothing.
	probeOperation, probeBody = "list_principals", `{"after":"~"}`
	probes, probesTimeout     = 3, 3 * time.Second
	// noResponse is the response time of a node that fails or stays silent.
	noResponse = time.Hour
)

type slowNodeDetector struct {
	transport *transport

	mutex sync.Mutex
	// slowSince is zero while requests are fast.
	slowSince, quietUntil time.Time
	fastRequests          int
	isComparing           bool
}

// record takes the response time of a request, and whether its oldest caller gave up.
func (d *slowNodeDetector) record(took time.Duration, isAbandoned bool) {
	d.mutex.Lock()
	defer d.mutex.Unlock()
	now := time.Now()
	isSlow := isAbandoned && took >= abandonedAfter || took >= slowAfter && now.After(d.quietUntil)
	switch {
	case d.isComparing:
	case !isSlow:
		if d.fastRequests++; d.fastRequests >= fastRequests {
			d.slowSince = time.Time{}
		}
	case d.slowSince.IsZero():
		d.slowSince, d.fastRequests = now, 0
	case now.Sub(d.slowSince) < slowPatience:
		d.fastRequests = 0
	default:
		d.slowSince, d.quietUntil, d.isComparing = time.Time{}, now.Add(quietTime), true
		go d.leave(isAbandoned)
	}
}

func (d *slowNodeDetector) leave(isAbandoned bool) {
	current, others := d.transport.members.alternatives()
	if len(others) > 0 {
		d.compare(append([]*route{current}, others...))
	} else if isAbandoned {
		current.avoid(false)
	}
	d.mutex.Lock()
	defer d.mutex.Unlock()
	d.isComparing = false
}

// compare moves the client if another route is clearly faster than the first.
func (d *slowNodeDetector) compare(routes []*route) {
	times := make([]time.Duration, len(routes))
	var group sync.WaitGroup
	for index := range routes {
		group.Add(1)
		go func(index int) {
			defer group.Done()
			times[index] = d.responseTime(routes[index])
		}(index)
	}
	group.Wait()
	best := 0
	for index := range times {
		if times[index] < times[best] {
			best = index
		}
	}
	if times[best]*5/4+5*time.Millisecond < times[0] {
		d.transport.members.settleAt(routes[best])
	}
}

// responseTime returns the shortest of several times, because the first may include a handshake.
func (d *slowNodeDetector) responseTime(to *route) time.Duration {
	ctx, cancel := context.WithTimeout(context.Background(), probesTimeout)
	defer cancel()
	best := noResponse
	for count := 0; count < probes; count++ {
		began := time.Now()
		if !d.transport.ping(ctx, to, probeOperation, probeBody) {
			break
		}
		best = shorter(best, time.Since(began))
	}
	return best
}
