// This file chooses the nodes for each call, and decides when a call gives up. Start with cluster.hedge.
//
// A call can send the same request to several nodes; each such HTTP request is a "copy". The call starts with the preferred node
// (members.go). If that node fails, or stays silent for the "hedge delay", the next node gets a copy too. The first final
// response wins. This is safe, because a request takes effect only once, however often it is sent.
//
// A node "refuses" a call if it is unreachable, or if TLS or the authentication fails. Temporary errors of the cluster, such as
// NO_QUORUM, aren't refusals: the call retries them until it times out or is canceled.

package palisade

import (
	"context"
	"net/http"
	"runtime"
	"sync/atomic"
	"time"
)

const (
	hedgeDelayMax = 2 * time.Second
	// copiesMax is the maximum number of copies of one call that are open at one node. A second copy uses another connection,
	// which helps if the network has silently dropped the first one.
	copiesMax = 2
	// balancerCopiesMax replaces copiesMax for a load balancer, which may pass several copies in a row to a node that hangs.
	balancerCopiesMax = 5
	// refusalMax is how long a call continues while all nodes refuse it. It doesn't fail immediately, because the nodes may not
	// know a new access token yet.
	refusalMax = 3 * time.Second
	// A node refuses a client immediately. So it has accepted a poll that was open for acceptedAfter.
	acceptedAfter = 2 * time.Second
	// A call keeps its connection to a node without a leader for electionPatience, or for balancerPatience if a new connection
	// to the same endpoint may reach another node.
	electionPatience, balancerPatience = 10 * time.Second, time.Second
)

// renewHedgeDelay returns the hedge delay of renewals and other calls that a healthy node answers immediately.
func renewHedgeDelay(ttl time.Duration) time.Duration {
	return shorter(hedgeDelayMax, longer(250*time.Millisecond, ttl/10))
}

// pollWait returns how long a node may keep a poll open. A node that hangs delays a grant by this time.
func pollWait(ttl time.Duration) time.Duration { return shorter(ttl/3, 20*time.Second) }

// pollHedgeDelay returns the hedge delay of a poll that waits.
func pollHedgeDelay(ttl time.Duration) time.Duration { return pollWait(ttl) + time.Second }

// nextPause returns the pause between a failed copy and the next one. It grows with each failure, up to a quarter of the hedge
// delay or 1 s. So waiters retry less often than renewals, and don't overload a slow cluster.
func nextPause(pause, hedgeDelay time.Duration) time.Duration {
	longest := shorter(time.Second, hedgeDelay/4)
	return shorter(pause+longest/5, longest)
}

// limits say how long a call continues.
type limits struct {
	// hedgeDelay is how long the call waits for one node before it also asks the next.
	hedgeDelay time.Duration
	// timeout limits the whole call. 0 means no limit, except for the caller's context.
	timeout time.Duration
	// outlastsOutages lets the call continue while no node is reachable.
	outlastsOutages bool
	// isPoll is set for a call that uses the connections of the long polls, and waitsAtNode if the node may delay its response.
	isPoll, waitsAtNode bool
	// grace is how long the other copies may continue after the call. Canceling them would close their connections.
	grace time.Duration
	// onFailure is called with the error of each failed copy. It can be nil.
	onFailure func(*Error)
	// waiter names a caller that waits for this call, for the warning of an outage. It returns "" if there is none, and can be nil.
	waiter func() string
}

// A cluster chooses the nodes for each call.
type cluster struct {
	transport *transport
	knownID   atomic.Pointer[string]
	// hasWarnedOfOutage is set from that warning until the next successful call.
	hasWarnedOfOutage atomic.Bool
}

// newCluster returns a cluster that closes its connections once no client and no session uses it.
func newCluster(initial *settings) *cluster {
	c := &cluster{transport: newTransport(initial)}
	// Closing a connection can block, and would then stop the finalizers of the program.
	runtime.SetFinalizer(c, func(c *cluster) { go c.transport.members.closeIdleConnections() })
	return c
}

// An outcome is the result of one copy: either reply or failure is set. node is an index into the routes.
type outcome struct {
	node    int
	reply   *response
	failure *Error
	lasted  time.Duration
}

// call runs an operation of Palisade's own API.
func (c *cluster) call(ctx context.Context, operation string, body []byte, limits limits) (*response, *Error) {
	return c.hedge(ctx, limits, func(ctx context.Context, to *route) (*response, *Error) {
		return c.transport.post(ctx, to, operation, body, limits)
	})
}

// hedge sends copies of a request to one node after the other, and returns the first success or final error.
// Earlier copies stay open. If they were canceled after the hedge delay, no copy would ever finish on a slow network.
func (c *cluster) hedge(parent context.Context, limits limits, try func(context.Context, *route) (*response, *Error)) (*response, *Error) {
	ended := make(chan struct{})
	defer close(ended)
	ctx, cancel := context.WithCancel(context.WithValue(parent, callEnded{}, ended))
	if limits.timeout > 0 {
		defer time.AfterFunc(limits.timeout, cancel).Stop()
	}
	members := c.transport.members
	routes, began := members.list(), time.Now()
	attempts := attempts{nodes: make([]nodeState, len(routes))}
	defer attempts.end(cancel, limits.grace)
	for node, route := range routes {
		attempts.nodes[node].isLearned = route.isLearned()
		attempts.nodes[node].isBalancer = members.configured == 1 && !route.isLearned() && !members.isNode(route.endpoint)
	}
	outcomes := make(chan outcome, copiesMax*len(routes)+balancerCopiesMax)
	// send starts a copy, and returns the time until the next one.
	send := func() time.Duration {
		node, ok := attempts.start(limits.hedgeDelay)
		if !ok {
			return limits.hedgeDelay
		}
		if attempts.nodes[node].openCopies > 1 {
			routes[node].avoid(limits.isPoll)
		}
		go func() {
			began := time.Now()
			reply, failure := try(ctx, routes[node])
			if ctx.Err() == nil {
				outcomes <- outcome{node, reply, failure, time.Since(began)}
			}
		}()
		// Behind a load balancer, all learned addresses may be silent. They must not use up the lease.
		if routes[node].isLearned() && node != 0 {
			return shorter(limits.hedgeDelay, hedgeDelayMax) / 4
		}
		return limits.hedgeDelay
	}
	timer := time.NewTimer(send())
	defer func() { timer.Stop() }()
	silence := c.watchSilence(limits)
	defer silence.stop()
	for pause := time.Duration(0); ; {
		select {
		case <-silence.ticks():
			silence.onTick(&attempts)
		case <-ctx.Done():
			return nil, attempts.interrupted(limits.timeout)
		case <-timer.C:
			attempts.noteDNS(routes[0], limits)
			timer.Reset(send())
		case result := <-outcomes:
			route := routes[result.node]
			if result.node != 0 && (result.failure == nil || result.failure.isFinal()) {
				members.prefer(route)
			}
			if result.failure == nil {
				if result.reply.Addresses != nil {
					members.learn(result.reply.Addresses)
				}
				members.prefetch()
				c.hasWarnedOfOutage.Store(false)
				return result.reply, nil
			}
			// The context may be meant for a proxy, and not for the nodes behind it.
			if route.isLearned() && result.failure.Name == tlsFailed {
				result.failure = unreachable("%s", result.failure.Detail)
			}
			if !c.keepsConnection(route, result.failure, time.Since(began), limits) {
				route.avoid(limits.isPoll)
			}
			// The first network error of a node adds no pause, so that even a short call tries all nodes.
			if result.failure.status != 0 || attempts.nodes[result.node].failure != nil {
				pause = nextPause(pause, limits.hedgeDelay)
			}
			if err := attempts.fail(result, limits); err != nil {
				return nil, err
			}
			silence.onFailure(&attempts)
			timer.Stop()
			timer = time.NewTimer(pause)
		}
	}
}

// keepsConnection reports whether a failure came from a node that works, or that only waits for an election. New handshakes
// would add to its load. age is the time since the call began.
func (c *cluster) keepsConnection(to *route, failure *Error, age time.Duration, limits limits) bool {
	switch {
	case failure.isFinal() || failure.status == http.StatusTooManyRequests:
		return true
	case failure.status < 500 || !failure.isFromCluster:
		return false
	case c.transport.members.isNode(to.endpoint):
		return age < electionPatience
	default:
		return age < shorter(balancerPatience, limits.hedgeDelay)
	}
}

type nodeState struct {
	// A learned address that doesn't respond says nothing about the cluster.
	isLearned bool
	// isBalancer is set for an only endpoint that may lead to several nodes.
	isBalancer bool
	openCopies int
	// askedAt is when the last copy began. It is zero before the first.
	askedAt time.Time
	// failure is the last error of the node, or nil.
	failure *Error
}

// isExplainedBy reports whether a failure is worth showing. A learned address may never have been usable from here.
func (n nodeState) isExplainedBy(failure *Error) bool {
	return failure != nil && (!n.isLearned || failure.status != 0)
}

// attempts remembers what happened to the copies of one call.
type attempts struct {
	nodes []nodeState
	// next is the index at which the search for the next node starts.
	next int
	// refusedSince is the time since which all nodes are unreachable or deny access. It is zero if they aren't.
	refusedSince time.Time
	// mayBeQueued is set if a failed copy may have reached a node. Giving up could then lose a position in the lock's queue.
	mayBeQueued bool
	// lateDNS explains a call that has no failed copy, because its DNS lookups are still running. It can be nil.
	lateDNS *Error
}

// end cancels the copies that are still open, after the grace period. The copy that has ended the call counts as open.
func (a *attempts) end(cancel context.CancelFunc, grace time.Duration) {
	open := 0
	for _, node := range a.nodes {
		open += node.openCopies
	}
	if open > 1 && grace > 0 {
		time.AfterFunc(grace, cancel)
	} else {
		cancel()
	}
}

func (a *attempts) noteDNS(first *route, limits limits) {
	trouble := first.dnsTrouble()
	if trouble == nil || a.clearestFailure() != nil {
		return
	}
	a.lateDNS = unreachable("no node has responded, and %v", trouble)
	if limits.onFailure != nil {
		limits.onFailure(a.lateDNS)
	}
}

// start chooses the node for the next copy, and counts the copy as open. ok is false if every node has enough copies.
func (a *attempts) start(hedgeDelay time.Duration) (node int, ok bool) {
	if node, ok = a.stuckBalancer(hedgeDelay); !ok {
		node, ok = a.leastBusy()
	}
	if ok {
		a.nodes[node].openCopies++
		a.nodes[node].askedAt = time.Now()
		a.next = node + 1
	}
	return node, ok
}

// stuckBalancer finds a load balancer that needs another copy, once all nodes have been asked. Otherwise learned addresses that
// fail at once would get all further copies.
func (a *attempts) stuckBalancer(hedgeDelay time.Duration) (node int, ok bool) {
	for index, state := range a.nodes {
		if state.askedAt.IsZero() {
			return 0, false
		}
		if state.isBalancer && state.openCopies > 0 && state.openCopies < balancerCopiesMax && time.Since(state.askedAt) >= hedgeDelay {
			node, ok = index, true
		}
	}
	return node, ok
}

// leastBusy finds a node with the fewest open copies, in round-robin order.
func (a *attempts) leastBusy() (node int, ok bool) {
	for copies := 0; copies < copiesMax; copies++ {
		for offset := range a.nodes {
			if node = (a.next + offset) % len(a.nodes); a.nodes[node].openCopies == copies {
				return node, true
			}
		}
	}
	return 0, false
}

// fail records a failed copy. It returns an error if the call must end.
func (a *attempts) fail(result outcome, limits limits) *Error {
	if limits.onFailure != nil && a.nodes[result.node].isExplainedBy(result.failure) {
		limits.onFailure(result.failure)
	}
	if result.failure.isFinal() {
		return result.failure
	}
	a.nodes[result.node].openCopies--
	a.nodes[result.node].failure = result.failure
	a.mayBeQueued = a.mayBeQueued || result.failure.mayHaveArrived
	denials, counted := 0, len(a.nodes)
	for _, node := range a.nodes {
		switch {
		case node.failure != nil && node.failure.isDenial():
			denials++
		case node.isLearned && (node.failure == nil || node.failure.Name == unavailable):
			counted--
		case node.failure == nil || node.failure.Name != unavailable:
			a.refusedSince = time.Time{}
			return nil
		}
	}
	hasArrived := result.failure.mayHaveArrived || result.failure.status != 0
	if a.refusedSince.IsZero() || limits.isPoll && hasArrived && result.lasted >= acceptedAfter {
		a.refusedSince = time.Now()
	}
	refused := time.Since(a.refusedSince)
	// Denials end the call early only if they come from most nodes. Otherwise one endpoint of a wrong cluster would end a wait
	// while the right nodes restart. Only a new denial ends it, because the access token may have been replaced since the others.
	isOutage := denials <= counted/2 || !result.failure.isDenial()
	if refused < refusalMax || isOutage && (limits.outlastsOutages || a.mayBeQueued) {
		return nil
	}
	return a.clearestFailure()
}

// clearestFailure returns the error that helps the user most, or nil if no copy has failed. It prefers an error response from a
// node, then a TLS error, then a network error.
func (a *attempts) clearestFailure() (clearest *Error) {
	for _, node := range a.nodes {
		if node.isExplainedBy(node.failure) && (clearest == nil || clearest.Name == unavailable || node.failure.status != 0) {
			clearest = node.failure
		}
	}
	return clearest
}

// interrupted returns the error of a call that timed out or was canceled.
func (a *attempts) interrupted(timeout time.Duration) *Error {
	failure := *unreachable("no node responded within %v", timeout)
	if clearest := a.clearestFailure(); clearest != nil {
		failure = *clearest
	} else if a.lateDNS != nil {
		failure = *a.lateDNS
	}
	failure.hasTimedOut = true
	return &failure
}
