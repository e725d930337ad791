// This file sends the requests of a session. One batch is under way at a time, and the next one collects meanwhile.
// decide.go says what happens to each request afterwards.

package palisade

import (
	"context"
	"fmt"
	"runtime"
	"strconv"
	"time"
)

const (
	// These keep a batch within the limits of a node.
	requestsMax   = 1024
	acquiresMax   = 256
	releasesMax   = 512
	batchBytesMax = 128 << 10
	// retryPause is the time between a failure and the repeat.
	retryPause = 50 * time.Millisecond
)

// requests has acquisitions in the three lists of a batch. A start begins the maximum hold time of a grant.
type requests struct{ releases, starts, acquires []*acquisition }

func (r *requests) count() int { return len(r.releases) + len(r.starts) + len(r.acquires) }

// An outbox has the requests that the next batches must send.
type outbox struct {
	requests
	isSending bool
	// batchLimit is the maximum number of requests in the next batch.
	batchLimit int
}

// flushLocked starts to send if there is something to do.
func (s *session) flushLocked() {
	if !s.isSending && (s.count() > 0 || s.shouldCloseLocked()) {
		s.isSending = true
		go s.send()
	}
}

func (s *session) shouldCloseLocked() bool {
	return len(s.acquisitions) == 0 && !s.isOver() && (!s.lingers || time.Since(s.usedAt) > lingerTime)
}

func (s *session) send() {
	limits := limits{hedgeDelay: renewHedgeDelay(s.ttl), timeout: callTimeout, onFailure: s.noteFailure, waiter: s.describeWaiter}
	for {
		// The callers that the last response has woken may have their next requests ready.
		runtime.Gosched()
		batch, body := s.nextBatch()
		if body == nil {
			return
		}
		reply, failure := s.cluster.call(context.Background(), "batch", body, limits)
		if mustPause := s.settle(batch, reply, failure); mustPause {
			time.Sleep(retryPause)
		}
	}
}

// nextBatch takes requests from the outbox, and returns them with their JSON. That is nil if there is nothing to send.
func (s *session) nextBatch() (requests, []byte) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	batch := s.takeLocked()
	closes := false
	if len(s.releases) == 0 && s.shouldCloseLocked() {
		s.stop()
		closes = !s.mustExpire
	}
	if batch.count() == 0 && !closes {
		s.isSending = false
		return batch, nil
	}
	body := s.writeLocked(batch)
	if closes {
		body = append(body, `,"close":true`...)
	} else if !s.isOpen && !s.isOver() {
		body = strconv.AppendInt(append(body, `,"ttl_ms":`...), s.ttl.Milliseconds(), 10)
		body = append(append(body, `,"client":`...), toJSON(s.client)...)
	}
	return batch, append(body, '}')
}

func (s *session) takeLocked() (batch requests) {
	for len(s.releases) > 0 && len(batch.releases) < releasesMax && batch.count() < s.batchLimit {
		batch.releases = append(batch.releases, pop(&s.releases))
	}
	for len(s.starts) > 0 && len(batch.starts) < acquiresMax && batch.count() < s.batchLimit {
		if a := pop(&s.starts); s.isActiveLocked(a) {
			a.beginHoldTime()
			batch.starts = append(batch.starts, a)
		}
	}
	for size := 0; len(s.acquires) > 0 && len(batch.acquires) < acquiresMax && batch.count() < s.batchLimit && size < batchBytesMax; {
		if a := pop(&s.acquires); s.isActiveLocked(a) && a.needsResponse(batch) {
			a.wasSent = true
			size += len(a.request)
			batch.acquires = append(batch.acquires, a)
		}
	}
	return batch
}

func pop(queue *[]*acquisition) *acquisition {
	first := (*queue)[0]
	*queue = (*queue)[1:]
	return first
}

// writeLocked returns the JSON of a batch, without its closing brace.
func (s *session) writeLocked(batch requests) []byte {
	body := []byte(`{"key":"` + s.key + `","acquire":[`)
	for _, a := range batch.acquires {
		body = append(append(appendItem(body, a.number), ','), a.request[1:]...)
	}
	body = append(body, `],"start":[`...)
	for _, a := range batch.starts {
		body = append(appendToken(appendItem(body, a.number), a), '}')
	}
	body = append(body, `],"release":[`...)
	for _, a := range batch.releases {
		body = appendItem(body, a.number)
		if a.wasDelivered() && a.hasCommonToken() {
			body = appendToken(body, a)
		}
		body = append(body, '}')
	}
	return strconv.AppendInt(append(body, `],"first_incomplete":`...), s.firstIncompleteLocked(batch), 10)
}

// firstIncompleteLocked returns the lowest number that still needs a response. Such requests are in the order of their numbers.
func (s *session) firstIncompleteLocked(batch requests) int64 {
	for _, list := range [][]*acquisition{batch.acquires, s.acquires} {
		for _, a := range list {
			if a.index == 0 && s.isActiveLocked(a) {
				return a.number
			}
		}
	}
	return s.lastNumber + 1
}

// appendItem begins an object with this number in a JSON list.
func appendItem(list []byte, number int64) []byte {
	if list[len(list)-1] != '[' {
		list = append(list, ',')
	}
	return strconv.AppendInt(append(list, `{"number":`...), number, 10)
}

func appendToken(item []byte, a *acquisition) []byte {
	return strconv.AppendInt(append(item, `,"token":`...), a.parts[0].grant.Token, 10)
}

// A settlement applies the outcome of one batch to its requests.
type settlement struct {
	// common has what is the same for all requests.
	common   situation
	failures map[int64]*Error
	// again goes to the front of the outbox, and resting to its end, after a pause.
	again     requests
	resting   []*acquisition
	isSplit   bool
	mustPause bool
}

// settle handles the response or the failure of a batch, and returns whether the next one must wait.
func (s *session) settle(batch requests, reply *response, failure *Error) bool {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	result := settlement{common: situation{failure: failure, isWholeCall: failure != nil, isAlone: batch.count() == 1}}
	if failure == nil {
		result.failures = s.applyBatchLocked(reply)
	} else if failure.Is(ErrLost) {
		s.abandonLocked(*failure)
	}
	for _, a := range batch.releases {
		s.settleReleaseLocked(a, &result)
	}
	for _, a := range batch.starts {
		if s.settleAcquireLocked(a, &result, &result.again.starts) == actDone {
			s.delayed = append(s.delayed, a)
		}
	}
	for _, a := range batch.acquires {
		s.settleAcquireLocked(a, &result, &result.again.acquires)
	}
	s.deliverLocked()
	s.requeueLocked(result.again, result.resting)
	if result.isSplit {
		s.batchLimit = (batch.count() + 1) / 2
	} else if s.batchLimit < requestsMax {
		s.batchLimit *= 2
	}
	return result.mustPause
}

// applyBatchLocked applies a response, and returns the failures in it by number.
func (s *session) applyBatchLocked(reply *response) map[int64]*Error {
	if reply.SafeMs > 0 {
		s.isOpen, s.lease, s.failure = true, reply.lease(), nil
	}
	s.applyGrantsLocked(reply.Granted)
	for index := range reply.Queued {
		s.updateLocked(reply.Queued[index : index+1])
	}
	failures := make(map[int64]*Error, len(reply.Failed))
	for index, failed := range reply.Failed {
		reply.Failed[index].status = failed.Status
		failures[failed.Number] = &reply.Failed[index].Error
	}
	return failures
}

func (r *settlement) situationOf(a *acquisition, kind requestKind) situation {
	own := r.common
	own.kind = kind
	if !own.isWholeCall {
		own.failure = r.failures[a.number]
	}
	return own
}

// settleAcquireLocked handles an acquire request or a start, and adds it to again if it must be repeated.
func (s *session) settleAcquireLocked(a *acquisition, result *settlement, again *[]*acquisition) action {
	own := result.situationOf(a, a.kind())
	decision := decide(own)
	switch decision {
	case actSplit:
		result.isSplit = true
		*again = append(*again, a)
	case actRepeat:
		a.isPatient = a.isPatient || own.isWholeCall
		if own.isWholeCall && s.isActiveLocked(a) && !a.wasDelivered() {
			s.cluster.warnOfOutage(a.describeWaiter(), own.failure)
		}
		s.failure = own.failure
		result.mustPause = true
		*again = append(*again, a)
	case actFail, actRestart:
		if a.wasDelivered() {
			s.failRepeatLocked(a, own.failure)
		} else {
			// The caller starts again if the error matches ErrLost.
			s.failLocked(a, own.failure)
		}
	}
	return decision
}

func (s *session) settleReleaseLocked(a *acquisition, result *settlement) {
	own := result.situationOf(a, releaseRequest)
	if own.failure != nil {
		if a.failedAt == 0 {
			a.failedAt = now().steady
		}
		own.isSessionOver = s.isOver()
		own.isStuck = isStuck(s.lease.sent.steady-a.failedAt, s.ttl)
	}
	switch decide(own) {
	case actDone:
		a.finish(nil)
	case actSplit:
		result.isSplit = true
		result.again.releases = append(result.again.releases, a)
	case actRepeat:
		result.resting = append(result.resting, a)
	case actReport:
		a.finish(own.failure)
		result.resting = append(result.resting, a)
	case actGiveUp:
		a.finish(own.failure)
		detail := fmt.Sprintf("the client gave up its session, because it could not release %s (%s)", a.name, own.failure.describe())
		s.abandonLocked(Error{Name: lockLost, Detail: detail, Advice: "Stop the work, and acquire the lock again."})
	case actFail, actLost:
		a.finish(own.failure)
	}
}

func (s *session) requeueLocked(again requests, resting []*acquisition) {
	if again.count() > 0 {
		s.releases = append(again.releases, s.releases...)
		s.starts = append(again.starts, s.starts...)
		s.acquires = append(again.acquires, s.acquires...)
	}
	if len(resting) > 0 {
		time.AfterFunc(retryPause, func() {
			s.mutex.Lock()
			defer s.mutex.Unlock()
			s.releases = append(s.releases, resting...)
			s.flushLocked()
		})
	}
}

// finish tells the caller of a release its result, unless there is one already.
func (a *acquisition) finish(result error) {
	select {
	case a.released <- result:
	default:
	}
}
