// This file keeps a connection to a second node, so that a renewal needs no TLS handshake after a failover.
// docs/internals/reconnecting.md has the rules.

package palisade

import (
	"context"
	"hash/maphash"
	"net/http"
	"time"
)

const (
	// standbyInterval is the shortest time between two uses of the standby connection. The longest is twice that.
	standbyInterval = 10 * time.Second
	// standbyTTLMax is the longest TTL that gets a standby. Longer leases leave enough time for a handshake.
	standbyTTLMax = time.Minute
)

// keepStandby opens or uses the standby connection if that is due. A session calls it after each renewal.
func (t *transport) keepStandby(ctx context.Context) {
	to := t.members.dueStandby()
	if to == nil {
		return
	}
	go func() {
		ctx, cancel := context.WithTimeout(ctx, connectTimeout)
		defer cancel()
		// Any principal may make this call, and a follower answers it without the leader.
		if t.ping(ctx, to, "me", "{}") {
			t.members.setStandby(to.endpoint)
		} else {
			t.members.setStandby("")
		}
	}()
}

// ping sends a request to one node, and reports whether it succeeded.
func (t *transport) ping(ctx context.Context, to *route, operation, body string) bool {
	request := message{http.MethodPost, "/v1/" + operation, http.Header{"Content-Type": {"application/json"}}, []byte(body)}
	reply, failure := t.exchange(ctx, to, request, limits{})
	return failure == nil && reply.StatusCode == http.StatusOK
}

// dueStandby returns the node that should get a standby request now, or nil.
func (m *members) dueStandby() *route {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	if time.Now().Before(m.standbyAt) {
		return nil
	}
	to := m.chooseStandbyLocked()
	if to == nil || hasDialBacklog(to.endpoint) || hasDialBacklog(m.preferred) {
		return nil
	}
	m.standbyAt = time.Now().Add(randomBetween(standbyInterval, 2*standbyInterval))
	return to
}

func (m *members) chooseStandbyLocked() *route {
	others := m.othersLocked()
	if index := indexOf(others, m.standby); index >= 0 {
		return others[index]
	}
	if len(others) == 0 {
		return nil
	}
	m.turn++
	return others[m.turn%uint64(len(others))]
}

func (m *members) setStandby(endpoint string) {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	m.standby = endpoint
}

// randomNumber avoids math/rand, which gives every process the same numbers before Go 1.20.
func randomNumber() uint64 { return new(maphash.Hash).Sum64() }

func randomBetween(least, most time.Duration) time.Duration {
	return least + time.Duration(randomNumber()%uint64(most-least))
}
