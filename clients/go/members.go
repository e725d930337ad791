// This file keeps the list of nodes: the endpoints of the context, and the addresses that the cluster has named.

package palisade

import (
	"strconv"
	"sync"
	"time"
)

const (
	// learnedMax limits the addresses that the client takes from the cluster.
	learnedMax = 16
	// followInterval is how often the client tries to return to a leader that didn't respond.
	followInterval = time.Minute
	// settledTime replaces followInterval after the client has left a slow node, which may have been the leader.
	settledTime = 10 * time.Minute
	// After a failover, a client moves to the new leader at a random time between these two, which spreads the handshakes.
	moveDelayMin, moveDelayMax = 2 * time.Second, 20 * time.Second
)

// addresses is the part of a response that says where the nodes are.
type addresses struct {
	Leader    string
	Members   []string
	TokenBase int64 `json:"token_base"`
}

type members struct {
	origin origin

	mutex sync.Mutex
	// routes begins with the configured endpoints. Its elements never change, so callers can use it without the mutex.
	routes     []*route
	configured int
	// A call tries the endpoint preferred first, and then standby, which may be empty (standby.go).
	preferred, standby string
	known              addresses
	// The client next moves to the leader at followAt, and next uses its standby connection at standbyAt.
	followAt, standbyAt time.Time
	// turn selects the next candidate for the standby.
	turn uint64
}

func newMembers(endpoints []string, origin origin) *members {
	m := &members{origin: origin, configured: len(endpoints), preferred: endpoints[0], turn: randomNumber()}
	for _, endpoint := range endpoints {
		m.routes = append(m.routes, newRoute(endpoint, "", origin))
	}
	return m
}

// list returns all routes in the order in which a call tries them.
func (m *members) list() []*route {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	first := indexOf(m.routes, m.preferred)
	if first < 0 {
		first = 0
	}
	routes := make([]*route, len(m.routes))
	for index := range routes {
		routes[index] = m.routes[(first+index)%len(routes)]
	}
	if index := indexOf(routes, m.standby); index > 1 {
		routes[1], routes[index] = routes[index], routes[1]
	}
	return routes
}

// isNode reports whether an endpoint is the address of one particular node, and so not that of a load balancer.
func (m *members) isNode(endpoint string) bool {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	for _, member := range m.known.Members {
		if member == endpoint {
			return len(m.known.Members) > 1
		}
	}
	return false
}

// reachableLocked leaves out the learned routes, unless the context shows that the members' addresses work from here.
func (m *members) reachableLocked() []*route {
	for _, member := range m.known.Members {
		if indexOf(m.routes[:m.configured], member) >= 0 {
			return m.routes
		}
	}
	return m.routes[:m.configured]
}

// othersLocked returns the reachable routes except for the preferred one.
func (m *members) othersLocked() (others []*route) {
	for _, route := range m.reachableLocked() {
		if route.endpoint != m.preferred {
			others = append(others, route)
		}
	}
	return others
}

// alternatives returns the route that a call tries first, and those that could replace it.
func (m *members) alternatives() (current *route, others []*route) {
	current = m.list()[0]
	m.mutex.Lock()
	defer m.mutex.Unlock()
	return current, m.othersLocked()
}

// settleAt prefers a node that has proved faster than the current one.
func (m *members) settleAt(r *route) {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	m.preferred, m.followAt = r.endpoint, time.Now().Add(settledTime)
}

func (m *members) prefetch() {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	for _, route := range m.reachableLocked() {
		if route.name != nil {
			route.name.prefetch()
		}
	}
}

func (m *members) prefer(r *route) {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	m.preferred = r.endpoint
}

// learn takes the members as further routes, for the case that the configured ones fail. It prefers the leader only if that is a
// configured endpoint, because the other addresses may be unreachable from here.
func (m *members) learn(named *addresses) {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	if named.TokenBase != m.known.TokenBase || !areEqual(named.Members, m.known.Members) {
		routes := m.routes[:m.configured:m.configured]
		for _, member := range named.Members {
			if indexOf(routes, member) < 0 && len(routes) < m.configured+learnedMax {
				routes = append(routes, newRoute(member, strconv.FormatInt(named.TokenBase, 10), m.origin))
			}
		}
		for _, old := range m.routes[m.configured:] {
			old.closeIdleConnections()
		}
		m.routes = routes
	}
	if m.known.Leader != "" && named.Leader != m.known.Leader {
		m.followAt = time.Now().Add(randomBetween(moveDelayMin, moveDelayMax))
	}
	if time.Now().After(m.followAt) && indexOf(m.routes[:m.configured], named.Leader) >= 0 && !hasDialBacklog(named.Leader) {
		m.followAt = time.Now().Add(followInterval)
		if m.preferred != named.Leader {
			m.preferred, m.standby = named.Leader, m.preferred
		}
	}
	m.known = *named
}

func (m *members) closeIdleConnections() {
	for _, route := range m.list() {
		route.closeIdleConnections()
	}
}

func indexOf(routes []*route, endpoint string) int {
	for index, route := range routes {
		if route.endpoint == endpoint {
			return index
		}
	}
	return -1
}

func areEqual(a, b []string) bool {
	for index := 0; len(a) == len(b) && index < len(a); index++ {
		if a[index] != b[index] {
			return false
		}
	}
	return len(a) == len(b)
}
