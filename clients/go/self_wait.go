// This file warns a goroutine that waits for a lock that it holds itself. It would otherwise hang in silence, and block all others.

package palisade

import (
	"log"
	"sync/atomic"
	"time"
)

const (
	// A goroutine may have passed its lock to another one, which unlocks it soon. So only a longer wait gets a warning.
	selfWaitWarning = time.Second
	// callersPerSecondMax limits the cost of goroutineID, which takes several microseconds, to less than 1% of a core.
	callersPerSecondMax = 500
)

// identified counts the calls of identifyCaller in one second of the steady clock.
var identified struct{ second, count atomic.Int64 }

// identifyCaller returns the ID of this goroutine, or "" if the process acquires too many locks to afford that.
func identifyCaller() string {
	if second := int64(time.Since(started) / time.Second); identified.second.Swap(second) != second {
		identified.count.Store(0)
	}
	if identified.count.Add(1) > callersPerSecondMax {
		return ""
	}
	return goroutineID()
}

// warnOfSelfWait must run in the goroutine that waits. It returns false if the cluster hasn't queued the request yet.
func (s *session) warnOfSelfWait(request *acquisition) (isQueued bool) {
	caller := goroutineID()
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.waiters[request.number] == nil {
		return false
	}
	if name := s.findOwnLockLocked(request, caller); name != "" {
		go log.Printf("palisade: goroutine %s is waiting for %s, which it has acquired itself and not unlocked; "+
			"locks aren't reentrant, so pass the Lock to the code that needs it", caller, name)
	}
	return true
}

// findOwnLockLocked returns a requested lock of which the caller holds all slots, or "". It returns each hold only once, so that a
// loop can't fill the log.
func (s *session) findOwnLockLocked(request *acquisition, caller string) string {
	ownHolds := map[string][]*acquisition{}
	for _, a := range s.acquisitions {
		if a.caller != caller || !a.wasDelivered() || a.wasRequestedAgain {
			continue
		}
		for index := range a.parts {
			name := a.parts[index].name
			ownHolds[name] = append(ownHolds[name], a)
		}
	}
	for index := range request.parts {
		name := request.parts[index].name
		if len(ownHolds[name]) < request.slots {
			continue
		}
		for _, a := range ownHolds[name] {
			a.wasRequestedAgain = true
		}
		return name
	}
	return ""
}
