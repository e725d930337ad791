package palisade

import (
	"errors"
	"fmt"
	"net/http"
)

var (
	// ErrHeld matches the error of [Client.TryLock] if the lock has a holder or waiters, or is in its lock-delay.
	ErrHeld = errors.New("palisade: the lock isn't free")
	// ErrLost matches the errors that say that you have lost the lock. Another client may hold it by now, so stop the work.
	ErrLost = errors.New("palisade: the lock is lost")
	// ErrUnlocked is the result of [Lock.Err] after [Lock.Unlock].
	ErrUnlocked = errors.New("palisade: the lock was already unlocked")
)

const (
	lockLost        = "LOCK_LOST"
	tlsFailed       = "TLS_FAILED"
	unauthenticated = "UNAUTHENTICATED"
	unavailable     = "UNAVAILABLE"
)

// An Error says why a call failed, and what to do about it.
type Error struct {
	// Name identifies the error and doesn't change between versions, for example PERMISSION_DENIED or TLS_FAILED.
	Name string `json:"title"`
	// Detail says what happened. Its text can change.
	Detail string `json:"detail"`
	// Advice says what to do. It can be empty.
	Advice string `json:"advice"`
	// status is the HTTP status, or 0 if the error doesn't come from a node.
	status int
	// mayHaveArrived is set if the request may have taken effect.
	mayHaveArrived bool
	// hasTimedOut is set if a call has ended only because its time was up.
	hasTimedOut bool
	// isFromCluster is set if a node has accepted the request as meant for its cluster.
	isFromCluster bool
}

func (e *Error) Error() string { return "palisade: " + e.describe() }

func (e *Error) describe() string {
	if e.Advice == "" {
		return e.Name + ": " + e.Detail
	}
	return e.Name + ": " + e.Detail + ". " + e.Advice
}

// Is lets [errors.Is] compare the error with [ErrHeld] and [ErrLost].
func (e *Error) Is(target error) bool {
	switch e.Name {
	case "LOCK_HELD", "LOCK_HAS_WAITERS", "IN_LOCK_DELAY", "WAIT_TIMED_OUT":
		return target == ErrHeld
	case lockLost, "NOT_HELD", "ALREADY_ENDED", "REQUEST_TOO_OLD":
		return target == ErrLost
	}
	return target == ErrLost && e.status == http.StatusGone
}

// isDenial reports whether the TLS handshake failed, or the node rejected the client's credential.
func (e *Error) isDenial() bool { return e.Name == tlsFailed || e.Name == unauthenticated }

// isFinal reports whether retrying is pointless, because every other node would return the same error. A denial isn't final:
// another node may already know a new access token.
func (e *Error) isFinal() bool {
	return e.status/100 == 4 && e.status != http.StatusTooManyRequests && !e.isDenial()
}

func badArgument(format string, values ...any) error {
	return &Error{Name: "BAD_ARGUMENT", Detail: fmt.Sprintf(format, values...)}
}

func unreachable(format string, values ...any) *Error {
	const advice = "Check that the nodes run and that the endpoints are right. `palisade dev` starts a test cluster."
	return &Error{Name: unavailable, Detail: fmt.Sprintf(format, values...), Advice: advice}
}

func badContext(format string, values ...any) error {
	const advice = "`palisade context` lists your contexts."
	return &Error{Name: "BAD_CONTEXT", Detail: fmt.Sprintf(format, values...), Advice: advice}
}
