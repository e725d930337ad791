// This file ends the holds that nobody releases: those that exceed HoldMax, and those whose Lock has become garbage.

package palisade

import (
	"fmt"
	"log"
	"time"
)

const (
	shortestHoldMax = time.Second
	longestHoldMax  = 30 * 24 * time.Hour
	// driftPercent is how much faster the cluster's clock may be.
	driftPercent = 1
)

// HoldMax limits the time of the hold, to between 1 s and 30 days. After that the lock is lost, and the next holder waits for
// the lock-delay. The client keeps its other locks. Without this option, work that hangs keeps its lock forever.
func HoldMax(limit time.Duration) Option {
	milliseconds := limit.Milliseconds()
	return func(r *lockRequest) { r.HoldMaxMs = &milliseconds }
}

// holdMax returns 0 if the request has no such limit.
func (r *lockRequest) holdMax() (time.Duration, error) {
	if r.HoldMaxMs == nil {
		return 0, nil
	}
	limit := time.Duration(*r.HoldMaxMs) * time.Millisecond
	if limit < shortestHoldMax || limit > longestHoldMax {
		return 0, badArgument("HoldMax must be between 1 s and 30 days, but is %v", limit)
	}
	return limit, nil
}

// beginHoldTime is called before each sending of the start. The cluster may count from the first one.
func (a *acquisition) beginHoldTime() {
	if a.holdTime.safe == 0 {
		a.holdTime = lease{sent: now(), safe: a.holdMax - a.holdMax/100*driftPercent}
	}
}

func (a *acquisition) isOverdue(at instant) bool {
	return a.holdMax > 0 && a.holdTime.remaining(at) == 0
}

// watchHoldLocked reports the end of a limited hold on time. The ticks of the session also notice it after a suspension.
func (s *session) watchHoldLocked(a *acquisition) {
	s.limited[a.number] = a
	a.holdTimer = time.AfterFunc(a.holdTime.remaining(now()), func() {
		s.mutex.Lock()
		defer s.mutex.Unlock()
		s.checkHoldLocked(a, now())
	})
}

func (s *session) checkHoldsLocked(at instant) {
	for _, a := range s.limited {
		s.checkHoldLocked(a, at)
	}
}

// checkHoldLocked gives up a lock whose time is over. The cluster's own timer ends the hold, and begins the lock-delay.
func (s *session) checkHoldLocked(a *acquisition, at instant) {
	if a.isOverdue(at) && s.isActiveLocked(a) {
		s.mustExpire = s.mustExpire || a.wasDelivered()
		detail := fmt.Sprintf("it was held for longer than its HoldMax of %v", a.holdMax)
		s.loseLocked(a, Error{Name: lockLost, Detail: detail, Advice: "Stop the work. Raise the limit if the work needs more time."})
	}
}

// finalize runs when nobody can call Unlock any more.
func (h *handle) finalize() {
	if warning := h.drop(); warning != "" {
		// A blocked output must not stop the finalizers of the program.
		go log.Printf("palisade: %v became garbage without Unlock, %s", h.acquisition, warning)
	}
}

// drop ends the hold of a forgotten lock, and returns what has happened to it.
func (h *handle) drop() string {
	s := h.session
	s.mutex.Lock()
	defer s.mutex.Unlock()
	switch {
	case !s.isActiveLocked(h.acquisition):
		return ""
	case h.isReliedOn.Load() && h.acquisition.ended == nil:
		return "and stays held, because its token or its channel may still be in use"
	case len(s.acquisitions) == 1:
		s.abandonLocked(Error{Name: lockLost, Detail: "it became garbage"})
		return "so it expires"
	default:
		h.acquisition.end(ErrUnlocked)
		s.releaseLocked(h.acquisition)
		return "so it is released"
	}
}
