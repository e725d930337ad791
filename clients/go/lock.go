// This file implements Lock, which represents an acquired lock. Its session renews it.

package palisade

import (
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"time"
)

// A Lock is a lock that you have acquired. It is renewed until you unlock or lose it, and is safe for concurrent use.
//
// If a held Lock becomes garbage, the client logs a warning. It also ends the hold, unless you have called Token, Sequencer or Done.
type Lock struct {
	*handle
	// index selects a part of the acquisition.
	index int
}

// A handle is the caller's side of an acquisition, which all its Locks share. The session doesn't point to it, so it becomes garbage
// with the last of them.
type handle struct {
	session     *session
	acquisition *acquisition
	unlocking   sync.Once
	// isReliedOn is set once the caller has a value with which it can work on without the Lock.
	isReliedOn atomic.Bool
	// fenced has an element for each part.
	fenced []holdState
}

func newHandle(s *session, a *acquisition) *handle {
	h := &handle{session: s, acquisition: a, fenced: make([]holdState, len(a.parts))}
	runtime.SetFinalizer(h, (*handle).finalize)
	return h
}

func (l *Lock) part() *part { return &l.acquisition.parts[l.index] }

// Name returns the name of the lock.
func (l *Lock) Name() string { return l.part().name }

// Token returns the fencing token, which is higher than that of every earlier holder. Shared holders that overlap
// in time have the same one.
func (l *Lock) Token() int64 {
	l.isReliedOn.Store(true)
	return l.part().grant.Token
}

// Slot returns the slot of a semaphore, or 0 for an ordinary lock. Storage needs one high-water mark for each slot.
func (l *Lock) Slot() int { return l.part().grant.Slot }

// Sequencer returns a signed JWT that proves the grant to other services. It is empty if the cluster has no key.
// Call it for each request, because a rotation of the cluster key replaces it.
func (l *Lock) Sequencer() string {
	l.isReliedOn.Store(true)
	if sequencer := l.part().newSequencer.Load(); sequencer != nil {
		return *sequencer
	}
	return l.part().grant.Sequencer
}

// String returns the name and the token. Without this method, printing a Lock would show its secret session key.
func (l *Lock) String() string { return l.part().String() }

// Done returns a channel that is closed when the lock is lost or unlocked. [Lock.Err] then has the reason.
func (l *Lock) Done() <-chan struct{} {
	l.isReliedOn.Store(true)
	return l.acquisition.done
}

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
		case <-l.acquisition.done:
			cancel(l.Err())
		case <-ctx.Done():
		}
	}()
	return ctx
}

// Err returns nil while the lock is held. Afterwards, its result matches [ErrLost] or [ErrUnlocked].
// It reads the clocks, so it is correct immediately after a freeze. Contexts and [Lock.Done] follow a moment later.
func (l *Lock) Err() error {
	l.session.mutex.Lock()
	defer l.session.mutex.Unlock()
	l.checkLocked()
	return l.acquisition.ended
}

// checkLocked reads the clocks, and returns the rest of the local lease or of the maximum hold time.
func (l *Lock) checkLocked() time.Duration {
	remaining := l.session.checkLocked()
	if l.acquisition.holdMax == 0 {
		return remaining
	}
	l.session.checkHoldLocked(l.acquisition, l.session.checked)
	return shorter(remaining, l.acquisition.holdTime.remaining(l.session.checked))
}

// Remaining returns how long the local lease lasts without another renewal, at most until [HoldMax].
// It returns 0 if the lock isn't held.
func (l *Lock) Remaining() time.Duration {
	l.session.mutex.Lock()
	defer l.session.mutex.Unlock()
	if remaining := l.checkLocked(); l.acquisition.ended == nil {
		return remaining
	}
	return 0
}

// Unlock releases the lock. The next holder starts without a lock-delay, so wait until all your work has stopped.
//
// The error matches [ErrLost] if the lock was lost before. After any other error, the client keeps trying, or the lock expires.
// Unlock also succeeds if you called it in time and the cluster answers that the session has expired since.
// A lost lock isn't released: your last writes may still be on their way, and a release would skip the lock-delay.
// Further calls do nothing and return nil. For a lock of a [LockSet], Unlock is the same as [LockSet.Unlock].
func (l *Lock) Unlock() (err error) {
	l.unlocking.Do(func() {
		runtime.SetFinalizer(l.handle, nil)
		isReleasing, loss := l.beginRelease()
		if isReleasing {
			err = l.awaitRelease()
		} else {
			l.session.awaitPauseReport()
		}
		if loss != nil {
			err = loss
		}
	})
	return err
}

// beginRelease returns the reason if the lock is lost. It still releases the remaining locks of a LockSet then.
func (l *Lock) beginRelease() (isReleasing bool, loss error) {
	l.session.mutex.Lock()
	defer l.session.mutex.Unlock()
	l.checkLocked()
	loss = l.acquisition.ended
	if !l.session.isActiveLocked(l.acquisition) {
		return false, loss
	}
	l.acquisition.end(ErrUnlocked)
	l.session.releaseLocked(l.acquisition)
	return true, loss
}

func (l *Lock) awaitRelease() error {
	timer := time.NewTimer(callTimeout + confirmWait)
	defer timer.Stop()
	select {
	case err := <-l.acquisition.released:
		if errors.Is(err, ErrLost) {
			for index := range l.fenced {
				l.fenced[index].lateLoss.Store(&err)
			}
		}
		return err
	case <-timer.C:
		return unreachable("no node acknowledged the release of %v within %v", l.acquisition, callTimeout)
	}
}
