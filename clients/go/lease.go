package palisade

import "time"

var started = time.Now()

// An instant has the readings of two clocks. The steady clock can stop during a suspend, and the wall clock can be set back.
type instant struct{ steady, wall time.Duration }

func now() instant {
	current := time.Now()
	return instant{steady: current.Sub(started), wall: time.Duration(current.UnixNano())}
}

func (i instant) since(earlier instant) time.Duration {
	return longer(i.steady-earlier.steady, i.wall-earlier.wall)
}

// A lease is the local lease. Its times count from the sending of the request, because the response may have been delayed.
type lease struct {
	sent        instant
	safe, renew time.Duration
}

func (l lease) remaining(at instant) time.Duration { return longer(0, l.safe-at.since(l.sent)) }

// untilRenewal also looks at safe, because the first lease of a session can be much shorter than its TTL.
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
