// This file logs a warning when a caller waits for a cluster that doesn't respond. A program with wrong endpoints, or behind a
// firewall that drops its packets, would otherwise wait in silence.

package palisade

import (
	"log"
	"time"
)

const (
	// outageWarning is how long a call goes without a response before the warning.
	outageWarning = 3 * time.Second
	// That time is counted in ticks, so that a pause of this process counts as at most one of them.
	silenceTicks = 3
)

// A silence follows one call, and reports it at most once.
type silence struct {
	cluster *cluster
	// waiter is nil if there is nothing left to report.
	waiter func() string
	ticker *time.Ticker
	count  int
}

// watchSilence starts no ticker for a call that waits at the node, because silence is normal there.
func (c *cluster) watchSilence(limits limits) silence {
	s := silence{cluster: c, waiter: limits.waiter}
	if limits.waiter != nil && !limits.waitsAtNode {
		s.ticker = time.NewTicker(outageWarning / silenceTicks)
	}
	return s
}

func (s *silence) ticks() <-chan time.Time {
	if s.ticker == nil {
		return nil
	}
	return s.ticker.C
}

func (s *silence) stop() {
	if s.ticker != nil {
		s.ticker.Stop()
	}
}

// onTick ignores a call that all nodes refuse. It either fails soon, or onFailure reports it.
func (s *silence) onTick(attempts *attempts) {
	if s.count++; s.count >= silenceTicks && !attempts.isAboutToFail() {
		s.report(attempts)
	}
}

// onFailure is called when a call continues after a failed copy.
func (s *silence) onFailure(attempts *attempts) {
	if !attempts.refusedSince.IsZero() && time.Since(attempts.refusedSince) >= outageWarning {
		s.report(attempts)
	}
}

func (s *silence) report(attempts *attempts) {
	if s.waiter == nil {
		return
	}
	if subject := s.waiter(); subject != "" {
		s.waiter = nil
		s.cluster.warnOfOutage(subject, attempts.interrupted(outageWarning))
	}
}

// isAboutToFail reports whether all nodes refuse the call. The next refusal after refusalMax then ends it, within a second.
func (a *attempts) isAboutToFail() bool {
	return !a.refusedSince.IsZero() && time.Since(a.refusedSince) < refusalMax+time.Second
}

// warnOfOutage logs only the first warning since the last successful call.
func (c *cluster) warnOfOutage(subject string, reason *Error) {
	if !c.hasWarnedOfOutage.Swap(true) {
		// A blocked output must not delay renewals.
		go log.Printf("palisade: %s is waiting for the cluster: %s", subject, reason.describe())
	}
}

// describeWaiter names the oldest request without a lock, or returns "" if there is none.
func (s *session) describeWaiter() string {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	var oldest *acquisition
	for _, a := range s.acquisitions {
		if !a.wasDelivered() && (oldest == nil || a.number < oldest.number) {
			oldest = a
		}
	}
	if oldest == nil {
		return ""
	}
	return oldest.describeWaiter()
}

func (a *acquisition) describeWaiter() string {
	if a.isJob {
		return "the job " + a.name
	}
	return "the request for " + a.name
}
