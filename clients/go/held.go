// This file has the holds that a fence accepts: those of this client, and those in the environment of `palisade lock`.

package palisade

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
)

// A Hold is a [*Lock], which can be a shard, a [*Run], or an [*InheritedLock].
type Hold interface {
	// Err returns nil while the lock is held.
	Err() error
	facts() holdFacts
	state() *holdState
	// lose marks the hold as lost after a rejection.
	lose(*StaleTokenError)
}

// holdFacts describe a hold. The exported fields are those of an element of PALISADE_HELD.
type holdFacts struct {
	Lock, Sequencer string
	Slot            int
	Token           int64
	isShared        bool
	// isAfterRelease is set if the previous holder has released the lock. A claim then waits longer for its commit.
	isAfterRelease bool
	client         string
	nodes          func() (*cluster, error)
}

type sequencerClaims struct {
	Issuer       string `json:"iss"`
	Session      uint64 `json:"sid"`
	Number       uint64 `json:"num"`
	Mode, Client string
}

// claimsOf reads a sequencer without verifying it. An empty one has no claims.
func claimsOf(sequencer string) (claims sequencerClaims) {
	if parts := strings.Split(sequencer, "."); len(parts) == 3 {
		payload, _ := base64.RawURLEncoding.DecodeString(parts[1])
		_ = json.Unmarshal(payload, &claims)
	}
	return claims
}

func (h holdFacts) clusterID(ctx context.Context) (string, error) {
	if id := strings.TrimPrefix(claimsOf(h.Sequencer).Issuer, "palisade:"); id != "" {
		return id, nil
	}
	nodes, err := h.nodes()
	if err != nil {
		return "", err
	}
	return nodes.id(ctx)
}

// ClusterID returns the ID of the cluster, which is part of each high-water mark. Only the first call asks a node.
func (c *Client) ClusterID(ctx context.Context) (string, error) { return c.cluster.id(ctx) }

func (c *cluster) id(ctx context.Context) (string, error) {
	if known := c.knownID.Load(); known != nil {
		return *known, nil
	}
	reply, failure := c.call(ctx, "get_status", []byte(`{"local": true}`), limits{hedgeDelay: renewHedgeDelay(defaultTTL), timeout: callTimeout})
	if failure != nil && ctx.Err() != nil {
		return "", fmt.Errorf("palisade: %w, after %s", ctx.Err(), failure.describe())
	} else if failure != nil {
		return "", failure
	}
	c.knownID.Store(&reply.ClusterID)
	return reply.ClusterID, nil
}

func (l *Lock) facts() holdFacts {
	nodes := l.session.cluster
	return holdFacts{
		Lock: l.Name(), Sequencer: l.Sequencer(), Slot: l.Slot(), Token: l.Token(), isShared: l.part().isShared,
		isAfterRelease: l.part().grant.isAfterRelease, client: l.session.client, nodes: func() (*cluster, error) { return nodes, nil },
	}
}

func (l *Lock) state() *holdState { return &l.fenced[l.index] }

// lose lets the lock expire. If the session has other locks, it would be renewed with them forever, so it is released instead.
// The locks of a LockSet stay until Unlock, because the work may still be using the other ones.
func (l *Lock) lose(stale *StaleTokenError) {
	s := l.session
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if l.acquisition.ended != nil {
		return
	}
	l.acquisition.end(stale)
	if len(l.acquisition.parts) > 1 {
		return
	}
	if len(s.acquisitions) > 1 {
		s.releaseLocked(l.acquisition)
		return
	}
	s.removeLocked(l.acquisition)
	s.stop()
}

func (r *Run) facts() holdFacts { return r.lock.facts() }

func (r *Run) state() *holdState { return r.lock.state() }

func (r *Run) lose(stale *StaleTokenError) { r.lock.lose(stale) }

// An InheritedLock is a lock that `palisade lock` or `palisade shards` holds for this process. It is safe for concurrent use.
type InheritedLock struct {
	held holdFacts
	// file exists as long as the lock is held. It can be empty.
	file      string
	rejection atomic.Pointer[StaleTokenError]
	fenced    holdState
}

// FromEnvironment returns the lock under which this process runs. If it runs under several, name the one that you need.
func FromEnvironment(name ...string) (*InheritedLock, error) {
	held, err := firstInherited()
	if err != nil {
		return nil, err
	}
	if len(name) > 1 {
		return nil, badArgument("FromEnvironment takes at most 1 name, but got %d", len(name))
	}
	if len(name) == 1 && name[0] != held.Lock {
		if held, err = namedInherited(name[0]); err != nil {
			return nil, err
		}
	}
	held.isShared = claimsOf(held.Sequencer).Mode == "s"
	held.isAfterRelease = contains([]string{"released", "closed", "cancelled"}, os.Getenv("PALISADE_PREVIOUS_ENDED"))
	client, err := Connect(Config{})
	// Only reports and a cluster without a key need the nodes, so a missing context isn't an error yet.
	held.nodes = func() (*cluster, error) {
		if err != nil {
			return nil, err
		}
		return client.cluster, nil
	}
	return &InheritedLock{held: held, file: os.Getenv("PALISADE_SEQUENCER_FILE")}, nil
}

func firstInherited() (held holdFacts, err error) {
	held.Lock = os.Getenv("PALISADE_LOCK")
	held.Sequencer = os.Getenv("PALISADE_SEQUENCER")
	token, slot := os.Getenv("PALISADE_TOKEN"), os.Getenv("PALISADE_SLOT")
	if held.Lock == "" || token == "" {
		return held, badArgument("PALISADE_LOCK and PALISADE_TOKEN aren't both set; run this program under `palisade lock`")
	}
	if held.Token, err = strconv.ParseInt(token, 10, 54); err != nil || held.Token < 1 {
		return held, badArgument("PALISADE_TOKEN must be a token, but is %q", token)
	}
	if held.Slot, err = strconv.Atoi(slot); slot != "" && (err != nil || held.Slot < 0) {
		return held, badArgument("PALISADE_SLOT must be the number of a slot, but is %q", slot)
	}
	return held, nil
}

func namedInherited(name string) (holdFacts, error) {
	var all []holdFacts
	_ = json.Unmarshal([]byte(os.Getenv("PALISADE_HELD")), &all)
	for _, held := range all {
		if held.Lock == name {
			return held, nil
		}
	}
	return holdFacts{}, badArgument("PALISADE_HELD doesn't list %s; run this program under `palisade lock` with this lock", name)
}

// Name returns the name of the lock. For a shard, it is GROUP/shards.
func (l *InheritedLock) Name() string { return l.held.Lock }

// Token is like [Lock.Token].
func (l *InheritedLock) Token() int64 { return l.held.Token }

// Slot returns the slot of a semaphore, or the number of a shard.
func (l *InheritedLock) Slot() int { return l.held.Slot }

// Sequencer is like [Lock.Sequencer].
func (l *InheritedLock) Sequencer() string {
	// After a rotation of the cluster key, the file has the same claims with a new signature. It may be of another lock.
	content, _ := os.ReadFile(l.file)
	latest := strings.TrimSpace(string(content))
	if parts := strings.Split(l.held.Sequencer, "."); len(parts) == 3 && strings.Contains(latest, "."+parts[1]+".") {
		return latest
	}
	return l.held.Sequencer
}

// String returns the name and the token.
func (l *InheritedLock) String() string { return fmt.Sprintf("%s (token %d)", l.Name(), l.Token()) }

// Err returns an error that matches [ErrLost] once the parent process has given up the lock, or a fence has rejected its token.
func (l *InheritedLock) Err() error {
	if stale := l.rejection.Load(); stale != nil {
		return stale
	}
	if _, err := os.Stat(l.file); l.file != "" && errors.Is(err, fs.ErrNotExist) {
		return &Error{Name: lockLost, Detail: fmt.Sprintf("lost %v: the parent process no longer holds it", l), Advice: "Stop the work."}
	}
	return nil
}

func (l *InheritedLock) facts() holdFacts { return l.held }

func (l *InheritedLock) state() *holdState { return &l.fenced }

func (l *InheritedLock) lose(stale *StaleTokenError) { l.rejection.Store(stale) }
