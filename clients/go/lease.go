// This file computes how long the client may rely on a lock, and when it must renew it.

package palisade

import (
	"fmt"
	"time"
)

// started is the zero point of the steady clock.
var started = time.Now()

// An instant is a point in time on two clocks. The steady (monotonic) clock can stop while the machine is suspended, and the
// overall clock can be set back if it is the wall clock. Leases use the clock on which more time has passed, so neither event
// makes a lease last too long.
type instant struct{ steady, overall time.Duration }

func now() instant { return instant{steady: time.Since(started), overall: overallTime()} }

func (i instant) since(earlier instant) time.Duration {
	return longer(i.steady-earlier.steady, i.overall-earlier.overall)
}

// describePause explains the time between two checks of a lease. It returns "" if the process was running.
func describePause(before, after instant, ttl time.Duration) string {
	switch gap := after.since(before); {
	case gap < ttl/4:
		return ""
	case after.steady-before.steady > gap/2:
		return fmt.Sprintf("this process was paused for about %.1f s; the TTL is %g s", gap.Seconds(), ttl.Seconds())
	default:
		return fmt.Sprintf("the machine was suspended for about %.0f s, or its clock was set ahead", gap.Seconds())
	}
}

// A lease is the local lease: the time for which this client may rely on its lock. It counts from when the request was sent,
// because the response may have been delayed.
type lease struct {
	sent instant
	// The lease ends at sent + safe, and the next renewal is due at sent + renew. The node's response has both values.
	safe, renew time.Duration
}

func (l lease) remaining(at instant) time.Duration { return longer(0, l.safe-at.since(l.sent)) }

// untilRenewal returns the time until the next renewal, which is negative if that is overdue. The first lease of a session
// lasts at most a minute. With a long TTL, it would end before the usual time of the renewal. So a renewal is due after half of
// the lease at the latest.
func (l lease) untilRenewal(at instant) time.Duration {
	return shorter(l.renew, l.safe/2) - at.since(l.sent)
}

// extended returns the lease that ends later.
func (l lease) extended(next lease, at instant) lease {
	if next.remaining(at) > l.remaining(at) {
		return next
	}
	return l
}

func shorter(a, b time.Duration) time.Duration {
	if a < b {
		return a
	}
	return b
}

func longer(a, b time.Duration) time.Duration {
	if a > b {
		return a
	}
	return b
}
