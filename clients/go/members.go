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
)

// addresses is the part of a response that says where the nodes are.
type addresses struct {
	Leader    string
	Members   []string
	TokenBase int64 `json:"token_base"`
}

type members struct {
	settings func() *settings

	mutex sync.Mutex
	// routes begins with the configured endpoints. Its elements never change, so callers can use it without the mutex.
	routes     []*route
	configured int
	// preferred is the endpoint that a call tries first.
	preferred string
	known     addresses
	followed  time.Time
}

func newMembers(endpoints []string, settings func() *settings) *members {
	m := &members{settings: settings, configured: len(endpoints)}
	for _, endpoint := range endpoints {
		m.routes = append(m.routes, newRoute(endpoint, "", settings))
	}
	return m
}

// list returns all routes, and the index of the preferred one.
func (m *members) list() ([]*route, int) {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	if index := indexOf(m.routes, m.preferred); index >= 0 {
		return m.routes, index
	}
	return m.routes, 0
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
				routes = append(routes, newRoute(member, strconv.FormatInt(named.TokenBase, 10), m.settings))
			}
		}
		for _, old := range m.routes[m.configured:] {
			old.closeIdleConnections()
		}
		m.routes = routes
	}
	isDue := named.Leader != m.known.Leader || time.Since(m.followed) > followInterval
	if isDue && indexOf(m.routes[:m.configured], named.Leader) >= 0 {
		m.preferred, m.followed = named.Leader, time.Now()
	}
	m.known = *named
}

func (m *members) closeIdleConnections() {
	routes, _ := m.list()
	for _, route := range routes {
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
