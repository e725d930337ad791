// This file has the calls that acquire several locks in one request. parts.go follows such a request in its session.

package palisade

import (
	"context"
	"strings"
)

// locksMax is the cluster's limit for the locks in one request.
const locksMax = 64

// A LockSet has the locks of one call of [Client.LockAll]. They are lost and released together, so [Lock.Unlock] on any of them
// unlocks them all. It is safe for concurrent use.
type LockSet struct{ locks []*Lock }

// SharedLocks adds locks in shared mode to the request of [Client.LockAll] or [Client.TryLockAll].
func SharedLocks(names ...string) Option {
	return func(r *lockRequest) { r.sharedNames = append(r.sharedNames, names...) }
}

// LockAll waits until it gets all the locks at once, and holds none of them meanwhile. So two calls can't deadlock, whatever the
// order of their names. It treats ctx like [Client.Lock].
//
// The locks in names are exclusive, unless you pass [Shared]. [SharedLocks] adds shared ones. A request has 1 to 64 different
// locks. [HoldMax], [LockDelay] and [Metadata] apply to all of them, and [Capacity] isn't allowed.
func (c *Client) LockAll(ctx context.Context, names []string, options ...Option) (*LockSet, error) {
	return c.acquireSet(ctx, lockRequest{Wait: true}, names, options)
}

// TryLockAll is like [Client.LockAll], but doesn't wait for other holders. If any lock isn't free, the error matches [ErrHeld].
func (c *Client) TryLockAll(ctx context.Context, names []string, options ...Option) (*LockSet, error) {
	return c.acquireSet(ctx, lockRequest{}, names, options)
}

func (c *Client) acquireSet(ctx context.Context, request lockRequest, names []string, options []Option) (*LockSet, error) {
	for _, option := range options {
		option(&request)
	}
	if err := request.listLocks(names); err != nil {
		return nil, err
	}
	h, err := c.awaitHandle(ctx, request)
	if err != nil {
		return nil, err
	}
	set := &LockSet{locks: make([]*Lock, len(request.Locks))}
	for index := range set.locks {
		set.locks[index] = &Lock{handle: h, index: index}
	}
	return set, nil
}

// A requestedLock is one element of a multi-lock request.
type requestedLock struct {
	Lock string `json:"lock"`
	Mode string `json:"mode,omitempty"`
}

// listLocks turns a request with its options into a multi-lock request.
func (r *lockRequest) listLocks(names []string) error {
	for _, name := range names {
		r.Locks = append(r.Locks, requestedLock{Lock: name, Mode: r.Mode})
	}
	for _, name := range r.sharedNames {
		r.Locks = append(r.Locks, requestedLock{Lock: name, Mode: "shared"})
	}
	r.Mode = ""
	if len(r.Locks) == 0 || len(r.Locks) > locksMax {
		return badArgument("a request must have 1 to %d locks, but has %d", locksMax, len(r.Locks))
	}
	if r.Capacity != nil {
		return badArgument("the request for %s can't have the option Capacity; acquire a semaphore with Lock", r.describe())
	}
	isListed := map[string]bool{}
	for _, each := range r.Locks {
		if isListed[each.Lock] {
			return badArgument("the request lists %s twice; name each lock once, either in the list or in SharedLocks", each.Lock)
		}
		isListed[each.Lock] = true
	}
	return nil
}

// requireOneLock checks the options of the calls that take one name.
func (r *lockRequest) requireOneLock() error {
	if len(r.sharedNames) > 0 {
		return badArgument("only LockAll and TryLockAll can have the option SharedLocks")
	}
	return nil
}

// describe returns the names of the requested locks.
func (r *lockRequest) describe() string {
	if r.Locks == nil {
		return r.Lock
	}
	names := make([]string, len(r.Locks))
	for index, each := range r.Locks {
		names[index] = each.Lock
	}
	return strings.Join(names, ", ")
}

func (r *lockRequest) encode() []byte {
	if r.Locks == nil {
		return toJSON(r)
	}
	// The outer field hides the field lock, which a multi-lock request must not have.
	return toJSON(struct {
		*lockRequest
		Lock string `json:"lock,omitempty"`
	}{lockRequest: r})
}

// Lock returns the lock with this name, or nil if the request didn't have it.
func (s *LockSet) Lock(name string) *Lock {
	for _, lock := range s.locks {
		if lock.Name() == name {
			return lock
		}
	}
	return nil
}

// Locks returns the locks in the order in which you listed them, followed by those of [SharedLocks].
func (s *LockSet) Locks() []*Lock { return append([]*Lock(nil), s.locks...) }

// String returns the names and the tokens.
func (s *LockSet) String() string { return s.locks[0].acquisition.String() }

// Done is like [Lock.Done].
func (s *LockSet) Done() <-chan struct{} { return s.locks[0].Done() }

// Context is like [Lock.Context].
func (s *LockSet) Context(parent context.Context) context.Context { return s.locks[0].Context(parent) }

// Err is like [Lock.Err]. If one lock is lost, all of them count as lost.
func (s *LockSet) Err() error { return s.locks[0].Err() }

// Unlock releases all the locks, like [Lock.Unlock]. Call it after a loss too: if only one lock was taken away, the client keeps
// the others until then, because your work may still be using them.
func (s *LockSet) Unlock() error { return s.locks[0].Unlock() }
