// This file decides what happens to each request after a batch. The section `decisions` of clients/vectors.json has its cases.

package palisade

import (
	"net/http"
	"time"
)

// stuckMin is the shortest time for which a release must fail before the client gives up its session.
const stuckMin = 30 * time.Second

type requestKind string

const (
	tryRequest  requestKind = "try"
	waitRequest requestKind = "wait"
	// A patientRequest may be in the queue, or has been. An outage doesn't end its wait.
	patientRequest requestKind = "patient"
	releaseRequest requestKind = "release"
)

type action string

const (
	actDone    action = "done"
	actRepeat  action = "repeat"
	actSplit   action = "split"
	actFail    action = "fail"
	actRestart action = "restart"
	actLost    action = "lost"
	actReport  action = "report"
	actGiveUp  action = "give up"
)

// A situation has all that decides about one request.
type situation struct {
	kind requestKind
	// failure is nil if the request has succeeded.
	failure *Error
	// isWholeCall is set if the failure is that of the batch, and not of this request.
	isWholeCall   bool
	isAlone       bool
	isSessionOver bool
	isStuck       bool
}

func decide(s situation) action {
	switch {
	case s.failure == nil:
		return actDone
	case s.isWholeCall && !s.isAlone && s.failure.isInvalid():
		return actSplit
	case s.kind == releaseRequest:
		return decideRelease(s)
	default:
		return decideAcquire(s)
	}
}

func decideAcquire(s situation) action {
	switch {
	case s.failure.Is(ErrLost):
		return actRestart
	case !s.isWholeCall && s.failure.isTemporary():
		return actRepeat
	case s.failure.hasTimedOut && s.kind != tryRequest:
		return actRepeat
	case s.failure.Name == unavailable && s.kind == patientRequest:
		return actRepeat
	default:
		return actFail
	}
}

// decideRelease drops a release only if the session is over. A session that is still renewed would keep the lock forever.
func decideRelease(s situation) action {
	switch {
	case s.isWholeCall && (s.failure.Name == "SESSION_EXPIRED" || s.failure.Name == "SESSION_CLOSED"):
		// The work has ended within its local lease, so the later end of the session did no harm.
		return actDone
	case s.failure.Is(ErrLost):
		return actLost
	case s.isSessionOver && s.isWholeCall:
		return actFail
	case s.isSessionOver:
		return actDone
	case s.isStuck:
		return actGiveUp
	case !s.isWholeCall && s.failure.isTemporary():
		return actRepeat
	default:
		return actReport
	}
}

// isStuck takes the time from the first failure of a release until the latest successful renewal was sent.
func isStuck(failingFor, ttl time.Duration) bool { return failingFor >= longer(ttl, stuckMin) }

func (e *Error) isInvalid() bool {
	return e.status == http.StatusBadRequest || e.status == http.StatusRequestEntityTooLarge
}

func (e *Error) isTemporary() bool { return e.status == http.StatusTooManyRequests || e.status >= 500 }
