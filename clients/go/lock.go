// This file implements Lock, which represents an acquired lock. Each Lock runs two goroutines: renew extends the lease, and
// watchLease notices its end.

package palisade

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
)

// clockInterval is the longest time between two checks of the local lease. Timers stop while the machine is suspended, so one
// long timer would notice the end of the lease too late.
const clockInterval = time.Second

// A Lock is a lock that you have acquired. It is renewed until you unlock or lose it, and is safe for concurrent use.
type Lock struct {
	client               *Client
	key, name, sequencer string
	token                int64
	slot                 int
	// held ends when the lock is lost or unlocked.
	held       context.Context
	cancelHeld context.CancelFunc
	unlocking  sync.Once

	// mutex guards the fields below.
	mutex sync.Mutex
	lease lease
	// ended says why the hold has ended, and is nil while the lock is held. Invariant: it changes only once.
	ended error
	// failure is the last error of a node since the last renewal, or nil. If the lease ends, the error message quotes it.
	failure *Error
	// checked is when the lease was last checked. pause describes the last pause of the process since the last renewal.
	checked instant
	pause   string
}

// hold returns the Lock for a grant, and starts its goroutines.
func hold(client *Client, request lockRequest, grant *response) *Lock {
	l := &Lock{
		client: client, key: request.Key, name: request.Lock,
		token: grant.Token, slot: grant.Slot, sequencer: grant.Sequencer, lease: grant.lease(), checked: now(),
	}
	l.held, l.cancelHeld = context.WithCancel(context.Background())
	go l.renew()
	go l.watchLease()
	return l
}

// Name returns the name of the lock.
func (l *Lock) Name() string { return l.name }

// Token returns the fencing token, which is higher than that of every earlier holder. Shared holders that overlap
// in time have the same one.
func (l *Lock) Token() int64 { return l.token }

// Slot returns the slot of a semaphore, or 0 for an ordinary lock. Storage needs one high-water mark for each slot.
func (l *Lock) Slot() int { return l.slot }

// Sequencer returns a signed JWT that proves the grant to other services. It is empty if the cluster has no key.
func (l *Lock) Sequencer() string { return l.sequencer }

// String returns the name and the token. Without this method, printing a Lock would show its secret session key.
func (l *Lock) String() string { return fmt.Sprintf("%s (token %d)", l.name, l.token) }

// Done returns a channel that is closed when the lock is lost or unlocked. [Lock.Err] then has the reason.
func (l *Lock) Done() <-chan struct{} { return l.held.Done() }

// Context returns a child of parent that also ends when the lock is lost or unlocked. From Go 1.20 on, its cause is
// then [Lock.Err]. Each child needs a goroutine until it ends, so call Context before a loop instead of inside it.
func (l *Lock) Context(parent context.Context) context.Context {
	ctx, cancel := withCancelCause(parent)
	if err := l.Err(); err != nil {
		cancel(err)
		return ctx
	}
	go func() {
		select {
		case <-l.Done():
			cancel(l.Err())
		case <-ctx.Done():
		}
	}()
	return ctx
}

// Err returns nil while the lock is held. Afterwards, its result matches [ErrLost] or [ErrUnlocked].
// It reads the clocks, so it is correct immediately after a freeze. Contexts and [Lock.Done] follow a moment later.
func (l *Lock) Err() error {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	return l.checkLocked()
}

// Remaining returns how long the local lease lasts without another renewal. It returns 0 if the lock isn't held.
func (l *Lock) Remaining() time.Duration {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if l.checkLocked() != nil {
		return 0
	}
	return l.lease.remaining(now())
}

// Unlock releases the lock. The next holder starts without a lock-delay, so wait until all your work has stopped.
//
// The error matches [ErrLost] if the lock was lost before. After any other error, the lock expires by itself.
// A lost lock isn't released: your last writes may still be on their way, and a release would skip the lock-delay.
// Further calls do nothing and return nil.
func (l *Lock) Unlock() (err error) {
	l.unlocking.Do(func() {
		if err = l.end(ErrUnlocked); err == ErrUnlocked {
			err = l.client.release(l.key)
		}
	})
	return err
}

// end ends the hold, and returns the first reason for which it ended.
func (l *Lock) end(reason error) error {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if l.checkLocked() == nil {
		l.ended = reason
		l.cancelHeld()
	}
	return l.ended
}

// checkLocked ends the hold if the local lease has run out, and returns l.ended. The caller must hold l.mutex.
func (l *Lock) checkLocked() error {
	at := now()
	if pause := describePause(l.checked, at); pause != "" {
		l.pause = pause
	}
	l.checked = at
	if l.ended == nil && l.lease.remaining(at) == 0 {
		reason := "it wasn't renewed in time, because no node responded"
		if l.pause != "" {
			reason = "it wasn't renewed in time, because " + l.pause
		} else if l.failure != nil {
			reason = fmt.Sprintf("it wasn't renewed in time (%s: %s)", l.failure.Name, l.failure.Detail)
		}
		l.ended = l.lost(Error{Name: lockLost, Detail: reason, Advice: "Stop the work, and acquire the lock again."})
		l.cancelHeld()
	}
	return l.ended
}

// lost adds the name and the token of the lock to an error.
func (l *Lock) lost(reason Error) error {
	reason.Detail = fmt.Sprintf("lost %v: %s", l, reason.Detail)
	return &reason
}

// watchLease calls Err when the local lease ends. That closes Done and cancels the contexts, even if a renewal is stuck.
func (l *Lock) watchLease() {
	for l.Err() == nil {
		l.sleep(l.Remaining())
	}
}

// renew renews the lease until the lock is lost or unlocked.
func (l *Lock) renew() {
	limits := limits{hedgeDelay: renewHedgeDelay(l.client.ttl), outlastsOutages: true, onFailure: l.noteFailure}
	for l.Err() == nil {
		// Only this goroutine changes the lease, so it can read it without the mutex.
		if wait := l.lease.untilRenewal(now()); wait > 0 {
			l.sleep(wait)
			continue
		}
		reply, err := l.client.cluster.call(l.held, "renew", keyRequest{l.key}, limits)
		var reason *Error
		switch {
		case err == nil:
			l.extend(reply.lease())
		case errors.As(err, &reason) && reason.Is(ErrLost):
			_ = l.end(l.lost(*reason))
		default:
			l.sleep(limits.hedgeDelay)
		}
	}
}

// extend applies a renewal. It ignores one that arrives after the local lease has ended, so a lost lock stays lost.
func (l *Lock) extend(next lease) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	if l.checkLocked() == nil {
		l.lease, l.failure, l.pause = l.lease.extended(next, now()), nil, ""
	}
}

func (l *Lock) noteFailure(failure *Error) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.failure = failure
}

// sleep waits for the duration, but at most for clockInterval. It returns early when the hold ends.
func (l *Lock) sleep(duration time.Duration) {
	select {
	case <-l.Done():
	case <-time.After(shorter(duration, clockInterval)):
	}
}
