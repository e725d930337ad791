// This file looks up host names in the background, and remembers their last good addresses. docs/internals/reconnecting.md has
// the rules.

package palisade

import (
	"context"
	"fmt"
	"net"
	"sync"
	"time"
)

const (
	// promptAnswer is how long connections wait for a lookup before they use the last good addresses.
	promptAnswer = 100 * time.Millisecond
	// recentAnswer limits the age of the addresses for a client that can't verify its cluster.
	recentAnswer     = 30 * time.Second
	lookupTimeout    = time.Minute
	prefetchInterval = 5 * time.Minute
	hostNamesMax     = 1024
)

// hostNames lets all clients of a process share their lookups.
var hostNames struct {
	sync.Mutex
	byHost map[string]*hostName
}

type hostName struct {
	host string

	mutex     sync.Mutex
	addresses []string
	// running is nil between lookups, and is closed when one ends.
	running          chan struct{}
	askedAt, endedAt time.Time
	// refusedAt is zero unless another cluster has answered.
	refusedAt time.Time
	err       error
}

// hostNameOf returns nil for an IP address.
func hostNameOf(host string) *hostName {
	if net.ParseIP(host) != nil {
		return nil
	}
	hostNames.Lock()
	defer hostNames.Unlock()
	if hostNames.byHost == nil || len(hostNames.byHost) >= hostNamesMax {
		hostNames.byHost = map[string]*hostName{}
	}
	if hostNames.byHost[host] == nil {
		hostNames.byHost[host] = &hostName{host: host}
	}
	return hostNames.byHost[host]
}

// resolve returns the addresses for a new connection. Unless they are current, the caller must verify the cluster there.
func (n *hostName) resolve(ctx context.Context, canVerify bool) (addresses []string, isCurrent bool, err error) {
	isAnswered := n.awaitLookup(ctx, canVerify)
	n.mutex.Lock()
	defer n.mutex.Unlock()
	if !n.isUsableLocked(canVerify) {
		return nil, false, n.troubleLocked()
	}
	followsRefusal := !n.refusedAt.IsZero() && n.endedAt.After(n.refusedAt)
	if followsRefusal {
		n.refusedAt = time.Time{}
	}
	return n.addresses, n.isUsableLocked(false) && (isAnswered || followsRefusal), nil
}

// noteRefusal records that another cluster has answered. A later answer from DNS confirms the next connection.
func (n *hostName) noteRefusal() {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	if n.refusedAt.IsZero() {
		n.refusedAt = time.Now()
	}
}

// awaitLookup reports whether a lookup has ended while it waited.
func (n *hostName) awaitLookup(ctx context.Context, canVerify bool) bool {
	n.mutex.Lock()
	ended := n.startLocked()
	var fallBack <-chan time.Time
	if n.isUsableLocked(canVerify) {
		fallBack = time.After(promptAnswer - time.Since(n.askedAt))
	}
	n.mutex.Unlock()
	select {
	case <-ended:
		return true
	case <-fallBack:
	case <-ctx.Done():
	}
	return false
}

func (n *hostName) isUsableLocked(canVerify bool) bool {
	return len(n.addresses) > 0 && (canVerify || n.err == nil && time.Since(n.endedAt) < recentAnswer)
}

// prefetch finds the addresses before a failover needs them.
func (n *hostName) prefetch() {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	if time.Since(n.askedAt) > prefetchInterval {
		n.startLocked()
	}
}

func (n *hostName) startLocked() <-chan struct{} {
	if n.running == nil {
		n.running, n.askedAt = make(chan struct{}), time.Now()
		go n.lookUp()
	}
	return n.running
}

func (n *hostName) lookUp() {
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	addresses, err := net.DefaultResolver.LookupHost(ctx, n.host)
	n.mutex.Lock()
	defer n.mutex.Unlock()
	if err == nil {
		n.addresses = addresses
	}
	n.err, n.endedAt = err, time.Now()
	close(n.running)
	n.running = nil
}

// trouble returns an error if the last lookup has failed, or if the running one is late.
func (n *hostName) trouble() error {
	n.mutex.Lock()
	defer n.mutex.Unlock()
	if n.err == nil && (n.running == nil || time.Since(n.askedAt) < promptAnswer) {
		return nil
	}
	return n.troubleLocked()
}

func (n *hostName) troubleLocked() error {
	if n.err != nil {
		return fmt.Errorf("the DNS lookup of %s failed (%w)", n.host, n.err)
	}
	return fmt.Errorf("the DNS lookup of %s is getting no answer", n.host)
}
