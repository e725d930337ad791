// This file renews the lease of a session, notices its end, and waits for later grants. Both use the call poll.

package palisade

import (
	"fmt"
	"net/http"
	"time"
)

// broken explains the loss of a single lock that is within its maximum hold time.
var broken = Error{
	Name: "LOCK_BROKEN", Detail: "an admin has broken the lock", status: http.StatusGone,
	Advice: "Stop the work. Ask the admin before you acquire the lock again.",
}

// news is what a session knows from its polls.
type news struct {
	// after is the log entry up to which the session has all news.
	after int64
	// active has the numbers that waited or held at the entry activeAt.
	active   map[int64]bool
	activeAt int64
	// waiters has the acquisitions that are in a queue.
	waiters               map[int64]*acquisition
	isPolling, isRenewing bool
	// checked is when the lease was last checked.
	checked instant
	// pause is the longest pause of the process that no renewal has reported. pauseText describes a long one.
	pause     time.Duration
	pauseText string
	// pauseReported is nil until a pause costs the locks. It is closed when nobody needs to wait for the report any longer.
	pauseReported <-chan struct{}
}

// onTick checks the lease, and starts a renewal if one is due. It returns false once the session is over.
func (s *session) onTick(at instant) bool {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.isOver() {
		return false
	}
	// Another goroutine may have checked the lease since the clock was read.
	if at.steady > s.checked.steady {
		s.checkAtLocked(at)
	}
	s.checkHoldsLocked(s.checked)
	if s.isOpen && !s.isRenewing && !s.isOver() && s.lease.untilRenewal(s.checked) <= 0 {
		s.isRenewing = true
		go s.renew()
	}
	s.flushLocked()
	return true
}

// checkLocked returns the rest of the local lease. If that has run out, all locks are lost. A session that only waits continues,
// because the cluster keeps it through an outage.
func (s *session) checkLocked() time.Duration { return s.checkAtLocked(now()) }

func (s *session) checkAtLocked(at instant) time.Duration {
	if pause := at.since(s.checked) - tick; pause > s.pause {
		s.pause, s.pauseText = pause, describePause(s.checked, at, s.ttl)
	}
	s.checked = at
	remaining := s.lease.remaining(at)
	if remaining == 0 && s.holds > 0 {
		reason := "it wasn't renewed in time, because no node responded"
		if s.pauseText != "" {
			reason = "it wasn't renewed in time, because " + s.pauseText
			s.reportPauseLocked()
		} else if s.failure != nil {
			reason = fmt.Sprintf("it wasn't renewed in time (%s: %s)", s.failure.Name, s.failure.Detail)
		}
		s.abandonLocked(Error{Name: lockLost, Detail: reason, Advice: "Stop the work, and acquire the lock again."})
	}
	return remaining
}

func (s *session) renew() {
	s.mutex.Lock()
	remaining, pause := s.checkLocked(), s.pause
	fields := fmt.Sprintf(`"pause_ms":%d,"remaining_ms":%d`, pause.Milliseconds(), remaining.Milliseconds())
	limits := limits{hedgeDelay: renewHedgeDelay(s.ttl), outlastsOutages: true, onFailure: s.noteFailure, waiter: s.describeWaiter}
	limits.grace = 2 * limits.hedgeDelay
	isRenewed := s.pollLocked(fields, limits)
	if isRenewed && s.pause == pause {
		s.pause, s.pauseText = 0, ""
	}
	if isRenewed && s.ttl <= standbyTTLMax {
		s.cluster.transport.keepStandby(s.running)
	}
	s.isRenewing = false
	s.mutex.Unlock()
}

// awaitGrantLocked notes that an acquisition is in the queue. One poll at a time waits for all of them.
func (s *session) awaitGrantLocked(a *acquisition) {
	if s.waiters == nil {
		s.waiters = map[int64]*acquisition{}
	}
	if s.waiters[a.number] = a; s.isPolling {
		return
	}
	s.isPolling = true
	go func() {
		s.mutex.Lock()
		defer s.mutex.Unlock()
		limits := limits{hedgeDelay: pollHedgeDelay(s.ttl), outlastsOutages: true, isPoll: true, waitsAtNode: true, waiter: s.describeWaiter}
		for len(s.waiters) > 0 {
			s.pollLocked(fmt.Sprintf(`"wait_ms":%d`, pollWait(s.ttl).Milliseconds()), limits)
		}
		s.isPolling = false
	}()
}

// pollLocked makes one call, applies its result, and returns whether it has succeeded. It unlocks the mutex meanwhile.
func (s *session) pollLocked(fields string, limits limits) bool {
	body := fmt.Sprintf(`{"key":"%s","after":%d,%s}`, s.key, s.after, fields)
	s.mutex.Unlock()
	reply, failure := s.cluster.call(s.running, "poll", []byte(body), limits)
	s.mutex.Lock()
	// A response that arrives after the end of the local lease must not bring the locks back.
	switch s.checkLocked(); {
	case s.isOver():
	case failure == nil:
		s.applyNewsLocked(reply)
	case failure.Is(ErrLost):
		s.abandonLocked(*failure)
	default:
		// The nodes refuse this client. Its holders keep their locks for the rest of the lease.
		for _, a := range s.acquisitions {
			if a.index != 0 {
				s.failLocked(a, failure)
			}
		}
	}
	return failure == nil
}

func (s *session) applyNewsLocked(reply *response) {
	if reply.Active != nil && reply.Index > s.activeAt {
		s.active, s.activeAt = make(map[int64]bool, len(reply.Active.Numbers)), reply.Index
		for _, number := range reply.Active.Numbers {
			s.active[number] = true
		}
		s.checkHoldsLocked(s.checked)
		for _, a := range s.acquisitions {
			if s.isGoneLocked(a) {
				s.loseLocked(a, broken)
			} else if a.isSet && a.isGranted() {
				s.acquires = append(s.acquires, a)
			}
		}
	}
	for index := range reply.Granted {
		s.applyPolledGrantLocked(reply.Granted[index : index+1])
	}
	for _, number := range reply.AlsoGranted {
		if a := s.acquisitions[number]; a != nil && (a.isSet || !a.isGranted()) {
			s.acquires = append(s.acquires, a)
		}
	}
	if reply.Index > s.after {
		s.after = reply.Index
	}
	if reply.SafeMs > 0 {
		s.lease, s.failure = s.lease.extended(reply.lease(), now()), nil
		s.acquires = append(s.acquires, s.unconfirmed...)
		s.unconfirmed = nil
	}
	s.deliverLocked()
	s.flushLocked()
}

// isGoneLocked reports whether an acquisition has ended without a request of this client.
func (s *session) isGoneLocked(a *acquisition) bool {
	return a.index != 0 && a.index <= s.activeAt && !s.active[a.number]
}

func (s *session) noteFailure(failure *Error) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	s.failure = failure
}
