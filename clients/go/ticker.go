// This file checks the leases of all sessions in a process. One goroutine does that, because a timer and a clock reading for each
// of many sessions would cost more than their renewals.

package palisade

import (
	"sync"
	"time"
)

// tick is the time between two checks of a lease. A later check shows that the process was paused.
const tick = 100 * time.Millisecond

var watched struct {
	sync.Mutex
	// added has the sessions that the goroutine hasn't taken yet.
	added     []*session
	isRunning bool
}

// watch checks the lease until the session is over. That closes Done and cancels the contexts, even if a renewal is stuck.
func (s *session) watch() {
	watched.Lock()
	defer watched.Unlock()
	watched.added = append(watched.added, s)
	if !watched.isRunning {
		watched.isRunning = true
		go tickSessions()
	}
}

// tickSessions returns when no session is left.
func tickSessions() {
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	for sessions := withAdded(nil); len(sessions) > 0; sessions = withAdded(sessions) {
		<-ticker.C
		all := withAdded(sessions)
		at := now()
		sessions = make([]*session, 0, len(all))
		for _, s := range all {
			if s.onTick(at) {
				sessions = append(sessions, s)
			}
		}
	}
}

// withAdded appends the new sessions. If the result is empty, the goroutine must end.
func withAdded(sessions []*session) []*session {
	watched.Lock()
	defer watched.Unlock()
	sessions = append(sessions, watched.added...)
	watched.added = nil
	watched.isRunning = len(sessions) > 0
	return sessions
}
