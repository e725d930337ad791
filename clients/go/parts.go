// This file follows the single locks of an acquisition. docs/internals/batches.md has the rules for multi-lock requests.
//
// A poll reports only one lock of such a request. So the session repeats the request to fetch all grants, to get new sequencers, and
// to learn whether an admin has broken one of the locks.

package palisade

import (
	"fmt"
	"sync/atomic"
)

// A part is one lock of an acquisition.
type part struct {
	name     string
	isShared bool
	// grant is nil until all parts are granted.
	grant *grant
	// newSequencer replaces that of the grant after a rotation of the cluster key. Readers don't have the mutex of the session.
	newSequencer atomic.Pointer[string]
}

func (p *part) String() string { return fmt.Sprintf("%s (token %d)", p.name, p.grant.Token) }

func (r *lockRequest) newParts() []part {
	if r.Locks == nil {
		return []part{{name: r.Lock, isShared: r.Mode == "shared"}}
	}
	parts := make([]part, len(r.Locks))
	for index, each := range r.Locks {
		parts[index].name = each.Lock
		parts[index].isShared = each.Mode == "shared"
	}
	return parts
}

func (a *acquisition) isGranted() bool { return a.parts[0].grant != nil }

// hasCommonToken is false if the request has joined the shared holders of one of its locks.
func (a *acquisition) hasCommonToken() bool {
	for index := range a.parts {
		if a.parts[index].grant.Token != a.parts[0].grant.Token {
			return false
		}
	}
	return true
}

// applyGrantsLocked applies the grants in the response to a batch, which has one for each part.
func (s *session) applyGrantsLocked(grants []grant) {
	for len(grants) > 0 {
		count := 1
		for count < len(grants) && grants[count].Number == grants[0].Number {
			count++
		}
		s.updateLocked(grants[:count])
		grants = grants[count:]
	}
}

// applyPolledGrantLocked takes a list with one grant.
func (s *session) applyPolledGrantLocked(first []grant) {
	if a := s.acquisitions[first[0].Number]; a != nil && a.isSet {
		delete(s.waiters, a.number)
		s.acquires = append(s.acquires, a)
	} else {
		s.updateLocked(first)
	}
}

// grantLocked takes the first grant of each part.
func (s *session) grantLocked(a *acquisition, grants []grant) {
	for index := range a.parts {
		grants[index].isAfterRelease = grants[0].isAfterRelease
		a.parts[index].grant = &grants[index]
	}
	delete(s.waiters, a.number)
	// The poll that told of a broken lock may have overtaken this response.
	if a.isSet && s.activeAt > a.index {
		s.acquires = append(s.acquires, a)
	}
	if a.holdMax > 0 {
		s.starts = append(s.starts, a)
	} else {
		s.delayed = append(s.delayed, a)
	}
}

// needsResponse reports whether an acquire request in the outbox is still worth sending.
func (a *acquisition) needsResponse(batch requests) bool {
	if !a.isSet {
		return !a.isGranted()
	}
	for _, other := range batch.acquires {
		if other == a {
			return false
		}
	}
	return a.ended == nil
}

// failRepeatLocked handles the failed repeat of a multi-lock request whose caller has the locks.
func (s *session) failRepeatLocked(a *acquisition, failure *Error) {
	if s.checkHoldLocked(a, now()); !s.isActiveLocked(a) {
		return
	}
	if failure.Is(ErrLost) {
		// The acquisition stays in the session until Unlock, because the work may still be using its other locks.
		a.endAsLost(*failure)
	} else {
		s.unconfirmed = append(s.unconfirmed, a)
	}
}
