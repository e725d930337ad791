// This file has the session, in which a client holds and waits for all its locks. docs/internals/batches.md has its rules.
//
// batch.go sends the session's requests, and poll.go renews its lease and waits for later grants.

package palisade

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"strings"
	"sync"
	"time"
)

const (
	// lingerTime is how long a busy client keeps an unused session. Other clients close it with their last release.
	lingerTime = 250 * time.Millisecond
	// lingerTTLMax is the longest TTL of a session that lingers. If the program exits meanwhile, it stays for its TTL.
	lingerTTLMax = time.Minute
)

// An acquisition is one request for one or more locks, from the call of Lock until the release. The session's mutex guards it.
type acquisition struct {
	number int64
	// name has the names of all parts, for messages.
	name  string
	parts []part
	// isSet is set for a request of LockAll, even if it has only one part.
	isSet bool
	// request is the JSON of the request, without its number.
	request []byte
	waits   bool
	// isPatient is set if the request may be in the queue, or has been. An outage doesn't end its wait.
	isPatient bool
	isJob     bool
	wasSent   bool
	// slots is the capacity of a semaphore, or 1.
	slots int
	// caller is the ID of the requesting goroutine, or empty. wasRequestedAgain is set once that has been warned of this hold.
	caller            string
	wasRequestedAgain bool
	// timeout is set once the caller's deadline has passed. It is the result if the cluster says that the lock is busy.
	timeout error
	// index is a log entry at which the acquisition waited or held. It is 0 until the cluster has responded.
	index int64
	// holdMax is 0 if the hold has no limit. holdTime counts from the first sending of the start.
	holdMax   time.Duration
	holdTime  lease
	holdTimer *time.Timer
	// done is nil until the caller gets the lock. It is closed when the lock is lost or unlocked, and ended says why.
	done  chan struct{}
	ended error
	// failedAt is when the release first failed, on the steady clock, or 0.
	failedAt time.Duration
	// decided gets nil once done is set, or the reason why there is no lock. released gets the result of the release.
	decided, released chan error
}

func (a *acquisition) String() string {
	texts := make([]string, len(a.parts))
	for index := range a.parts {
		texts[index] = a.parts[index].String()
	}
	return strings.Join(texts, ", ")
}

func (a *acquisition) wasDelivered() bool { return a.done != nil }

// end keeps the first reason. A multi-lock request can stay in its session after it has ended for its caller.
func (a *acquisition) end(reason error) {
	if a.ended == nil {
		a.ended = reason
		close(a.done)
	}
}

func (a *acquisition) endAsLost(reason Error) {
	reason.Detail = fmt.Sprintf("lost %v: %s", a, reason.Detail)
	a.end(&reason)
}

func (a *acquisition) kind() requestKind {
	switch {
	case a.isGranted() || a.waits && a.isPatient:
		return patientRequest
	case a.waits:
		return waitRequest
	default:
		return tryRequest
	}
}

type session struct {
	cluster     *cluster
	key, client string
	ttl         time.Duration
	lingers     bool
	// running ends when the session takes no more acquisitions, and is no longer renewed. Releases may still be under way.
	running context.Context
	stop    context.CancelFunc

	mutex sync.Mutex
	// acquisitions has all that wait or hold, by number.
	acquisitions map[int64]*acquisition
	lastNumber   int64
	holds        int
	// limited has the holds with a maximum time.
	limited map[int64]*acquisition
	// mustExpire is set once a hold has exceeded that time. Closing the session could release it without its lock-delay.
	mustExpire bool
	// usedAt is when the last acquisition ended.
	usedAt time.Time
	// delayed has the grants that wait for a renewal, because too little of the lease is left.
	delayed []*acquisition
	// unconfirmed has the multi-lock requests whose repeat was refused. The next renewal sends them again.
	unconfirmed []*acquisition
	isOpen      bool
	lease       lease
	// failure is the last error of a node since the last renewal, or nil.
	failure *Error
	outbox
	news
}

func newSession(client *Client, lingers bool) (*session, error) {
	var key [16]byte
	if _, err := rand.Read(key[:]); err != nil {
		return nil, fmt.Errorf("palisade: could not create a session key: %w", err)
	}
	s := &session{
		cluster: client.cluster, key: hex.EncodeToString(key[:]), client: client.name, ttl: client.ttl,
		lingers: lingers && client.ttl <= lingerTTLMax, acquisitions: map[int64]*acquisition{},
		usedAt: time.Now(), news: news{checked: now()}, limited: map[int64]*acquisition{}, outbox: outbox{batchLimit: requestsMax},
	}
	s.running, s.stop = context.WithCancel(context.Background())
	return s, nil
}

// add sends an acquisition. If the session is over, it returns false, and whether it was in use until just now.
func (s *session) add(a *acquisition) (ok, wasBusy bool) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.isOver() {
		return false, time.Since(s.usedAt) < lingerTime
	}
	if s.lastNumber++; s.lastNumber == 1 {
		s.watch()
	}
	a.number = s.lastNumber
	s.acquisitions[a.number] = a
	s.acquires = append(s.acquires, a)
	s.flushLocked()
	return true, false
}

// timeOut ends a wait with the error timeout, as soon as the cluster has said that the lock is busy.
func (s *session) timeOut(a *acquisition, timeout error) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if a.timeout = timeout; a.index != 0 && !a.isGranted() {
		s.failLocked(a, timeout)
	}
}

// withdraw ends a wait, unless it is already decided. A reason of nil stands for the last failure of a node.
func (s *session) withdraw(a *acquisition, reason error) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if reason == nil && s.failure != nil {
		reason = s.failure
	} else if reason == nil {
		reason = unreachable("no node answered the request for %s in time", a.name)
	}
	s.failLocked(a, reason)
}

func (s *session) isOver() bool { return s.running.Err() != nil }

func (s *session) isActiveLocked(a *acquisition) bool { return s.acquisitions[a.number] == a }

// failLocked ends an acquisition that has no lock yet, and tells its caller why.
func (s *session) failLocked(a *acquisition, reason error) {
	if s.isActiveLocked(a) && !a.wasDelivered() {
		s.releaseLocked(a)
		a.decided <- reason
	}
}

// releaseLocked releases the lock of an acquisition, or cancels its request.
func (s *session) releaseLocked(a *acquisition) {
	s.removeLocked(a)
	if a.wasSent {
		s.releases = append(s.releases, a)
	} else {
		a.released <- nil
	}
	s.flushLocked()
}

func (s *session) removeLocked(a *acquisition) {
	delete(s.acquisitions, a.number)
	delete(s.waiters, a.number)
	if a.wasDelivered() {
		s.holds--
	}
	if a.holdTimer != nil {
		a.holdTimer.Stop()
		delete(s.limited, a.number)
	}
	s.usedAt = time.Now()
}

// loseLocked ends an acquisition that the cluster no longer has, or won't keep. The caller of a wait starts again.
func (s *session) loseLocked(a *acquisition, reason Error) {
	if !a.wasDelivered() {
		s.failLocked(a, &reason)
		return
	}
	s.removeLocked(a)
	a.endAsLost(reason)
}

// abandonLocked ends the session in this client. Its lost locks aren't released, so that they expire with their lock-delay.
func (s *session) abandonLocked(reason Error) {
	s.stop()
	for _, a := range s.acquisitions {
		s.loseLocked(a, reason)
	}
}

// updateLocked applies what a response says about one acquisition: that it is queued, or the grant of each part. Responses can
// overtake each other.
func (s *session) updateLocked(states []grant) {
	a := s.acquisitions[states[0].Number]
	isGrant := states[0].Token != 0
	if a == nil {
		return
	}
	if isGrant && len(states) != len(a.parts) {
		s.failLocked(a, unreachable("the response has %d grants for %s", len(states), a.name))
		return
	}
	if a.isGranted() {
		for index := 0; isGrant && index < len(states); index++ {
			a.parts[index].newSequencer.Store(&states[index].Sequencer)
		}
		return
	}
	a.index, a.isPatient = states[0].Index, true
	switch {
	case s.isGoneLocked(a):
		s.loseLocked(a, broken)
	case isGrant:
		s.grantLocked(a, states)
	case a.timeout != nil:
		s.failLocked(a, a.timeout)
	default:
		s.awaitGrantLocked(a)
	}
}

// deliverLocked gives the granted locks to their callers. A grant can arrive late, for example after this process was frozen. If
// at most a quarter of the lease is left, the next renewal might not finish in time, so the grant waits for it.
func (s *session) deliverLocked() {
	if len(s.delayed) == 0 || s.checkLocked() <= s.lease.safe/4 {
		return
	}
	for _, a := range s.delayed {
		if s.checkHoldLocked(a, s.checked); !s.isActiveLocked(a) {
			continue
		}
		a.done = make(chan struct{})
		s.holds++
		if a.holdMax > 0 {
			s.watchHoldLocked(a)
		}
		a.decided <- nil
	}
	s.delayed = nil
}
