// This file sends the acquire and release requests of a session. One batch is under way at a time, and the next one collects
// meanwhile.

package palisade

import (
	"context"
	"net/http"
	"runtime"
	"strconv"
	"time"
)

const (
	// acquiresMax, releasesMax and batchBytesMax keep a batch within the limits of a node.
	acquiresMax   = 256
	releasesMax   = 512
	batchBytesMax = 128 << 10
	// retryPause is the time between a failure and the next batch.
	retryPause = 50 * time.Millisecond
)

// An outbox has the requests that the next batches must send.
type outbox struct {
	acquires, releases []*acquisition
	isSending          bool
	// suspects is the number of acquire requests that are sent one at a time, because one of them made a batch invalid.
	suspects int
}

type batch struct {
	acquires, releases []*acquisition
	closes             bool
}

// flushLocked starts to send if there is something to do.
func (s *session) flushLocked() {
	if !s.isSending && (len(s.acquires)+len(s.releases) > 0 || s.shouldCloseLocked()) {
		s.isSending = true
		go s.send()
	}
}

func (s *session) shouldCloseLocked() bool {
	return len(s.acquisitions) == 0 && !s.isOver() && (!s.lingers || time.Since(s.usedAt) > lingerTime)
}

func (s *session) send() {
	limits := limits{hedgeDelay: renewHedgeDelay(s.ttl), timeout: callTimeout, onFailure: s.noteFailure}
	for {
		// The callers that the last response has woken may have their next requests ready.
		runtime.Gosched()
		b, body := s.nextBatch()
		if body == nil {
			return
		}
		reply, failure := s.cluster.call(context.Background(), "batch", body, limits)
		s.mutex.Lock()
		var retry batch
		if failure == nil {
			retry = s.applyBatchLocked(b, reply)
		} else {
			retry = s.failBatchLocked(b, failure)
		}
		mustPause := s.requeueLocked(retry) && s.suspects == 0
		s.mutex.Unlock()
		if mustPause {
			time.Sleep(retryPause)
		}
	}
}

// nextBatch takes requests from the outbox, and returns them with their JSON. That is nil if there is nothing to send.
func (s *session) nextBatch() (b batch, body []byte) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	body = append(body, `{"key":"`+s.key+`","acquire":[`...)
	var firstIncomplete int64
	for len(s.acquires) > 0 && len(b.acquires) < acquiresMax && len(body) < batchBytesMax {
		a := s.acquires[0]
		if s.acquires = s.acquires[1:]; !s.isActiveLocked(a) {
			continue
		}
		if firstIncomplete == 0 && a.index == 0 {
			firstIncomplete = a.number
		}
		body = append(append(appendItem(body, a.number), ','), a.request[1:]...)
		a.wasSent, b.acquires = true, append(b.acquires, a)
		if s.suspects > 0 {
			s.suspects--
			break
		}
	}
	body = append(body, `],"release":[`...)
	for len(s.releases) > 0 && len(b.releases) < releasesMax {
		a := s.releases[0]
		s.releases, b.releases = s.releases[1:], append(b.releases, a)
		if body = appendItem(body, a.number); a.lock != nil {
			body = strconv.AppendInt(append(body, `,"token":`...), a.grant.Token, 10)
		}
		body = append(body, '}')
	}
	body = strconv.AppendInt(append(body, `],"first_incomplete":`...), firstIncomplete, 10)
	if b.closes = len(s.releases) == 0 && s.shouldCloseLocked(); b.closes {
		s.stop()
		body = append(body, `,"close":true`...)
	} else if len(b.acquires)+len(b.releases) == 0 {
		s.isSending = false
		return b, nil
	} else if !s.isOpen && !s.isOver() {
		body = strconv.AppendInt(append(body, `,"ttl_ms":`...), s.ttl.Milliseconds(), 10)
		body = append(append(body, `,"client":`...), toJSON(s.client)...)
	}
	return b, append(body, '}')
}

// appendItem begins an object with this number in a JSON list.
func appendItem(list []byte, number int64) []byte {
	if list[len(list)-1] != '[' {
		list = append(list, ',')
	}
	return strconv.AppendInt(append(list, `{"number":`...), number, 10)
}

// applyBatchLocked handles a response, and returns the requests that must be sent again.
func (s *session) applyBatchLocked(b batch, reply *response) (retry batch) {
	if reply.SafeMs > 0 {
		s.isOpen, s.lease, s.failure = true, reply.lease(), nil
	}
	for _, states := range [][]grant{reply.Granted, reply.Queued} {
		for index := range states {
			s.updateLocked(&states[index])
		}
	}
	s.deliverLocked()
	failures := make(map[int64]*Error, len(reply.Failed))
	for index, failed := range reply.Failed {
		reply.Failed[index].status = failed.Status
		failures[failed.Number] = &reply.Failed[index].Error
	}
	for _, a := range b.acquires {
		if failure := failures[a.number]; failure != nil && failure.isFinal() {
			s.failLocked(a, failure)
		} else if failure != nil {
			retry.acquires, s.failure = append(retry.acquires, a), failure
		}
	}
	for _, a := range b.releases {
		if failure := failures[a.number]; failure != nil && failure.Is(ErrLost) {
			a.finish(failure)
		} else if failure == nil || s.isOver() {
			a.finish(nil)
		} else {
			retry.releases = append(retry.releases, a)
		}
	}
	return retry
}

// failBatchLocked handles the failure of a whole call, and returns the requests that must be sent again.
func (s *session) failBatchLocked(b batch, failure *Error) (retry batch) {
	if failure.Is(ErrLost) {
		s.abandonLocked(*failure)
		// The work has ended within its local lease. So it did no harm if the session has expired or was closed since.
		var loss error = failure
		if failure.Name == "SESSION_EXPIRED" || failure.Name == "SESSION_CLOSED" {
			loss = nil
		}
		for _, a := range b.releases {
			a.finish(loss)
		}
		return batch{}
	}
	isInvalid := failure.status == http.StatusBadRequest || failure.status == http.StatusRequestEntityTooLarge
	if isInvalid && len(b.acquires) > 1 {
		s.suspects = len(b.acquires)
		return b
	}
	for _, a := range b.acquires {
		if a.waits && (failure.hasTimedOut || a.isPatient && failure.Name == unavailable) {
			a.isPatient, retry.acquires = true, append(retry.acquires, a)
		} else {
			s.failLocked(a, failure)
		}
	}
	if !isInvalid || len(b.acquires) == 0 {
		for _, a := range b.releases {
			a.finish(failure)
		}
	}
	// A session that is still renewed would keep these locks forever.
	if !s.isOver() {
		retry.releases = b.releases
	}
	return retry
}

// requeueLocked puts requests back at the front of the outbox, and returns whether there were any.
func (s *session) requeueLocked(retry batch) bool {
	if len(retry.acquires)+len(retry.releases) == 0 {
		return false
	}
	s.acquires, s.releases = append(retry.acquires, s.acquires...), append(retry.releases, s.releases...)
	return true
}

// finish tells the caller of a release its result, unless there is one already.
func (a *acquisition) finish(result error) {
	select {
	case a.released <- result:
	default:
	}
}
