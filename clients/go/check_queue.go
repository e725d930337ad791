// This file sends concurrent checks in batches. docs/internals/checks.md explains the rules, which all HTTP clients share.

package palisade

import (
	"container/list"
	"context"
	"fmt"
	"sync"
	"time"
)

const (
	// checkRequestsMax limits the requests in flight, and with them the connections.
	checkRequestsMax = 2
	// A batch stays within a node's default limits.
	checkItemsMax, checkBytesMax = 256, 128 << 10
)

type checkQueue struct {
	cluster    *cluster
	hedgeDelay time.Duration
	slowNode   *slowNodeDetector

	mutex sync.Mutex
	// waiting has the unsent checks, oldest first. Each belongs to a caller that is still waiting.
	waiting list.List
	senders int
	// itemsMax shrinks when a node or a proxy refuses a batch.
	itemsMax int
	// failure explains a timeout. It is nil if nothing has failed since the last response.
	failure *Error
}

type pendingCheck struct {
	request []byte
	// place and isAbandoned need the queue's mutex.
	place       *list.Element
	isAbandoned bool
	// done is closed once result or err is set.
	done   chan struct{}
	result CheckResult
	err    error
}

func newCheckQueue(cluster *cluster, ttl time.Duration) *checkQueue {
	slowNode := &slowNodeDetector{transport: cluster.transport}
	return &checkQueue{cluster: cluster, hedgeDelay: renewHedgeDelay(ttl), slowNode: slowNode, itemsMax: checkItemsMax}
}

func (q *checkQueue) check(ctx context.Context, request []byte) (CheckResult, error) {
	if err := ctx.Err(); err != nil {
		return CheckResult{}, fmt.Errorf("palisade: %w", err)
	}
	timer := time.NewTimer(callTimeout)
	defer timer.Stop()
	check := &pendingCheck{request: request, done: make(chan struct{})}
	q.add(check)
	select {
	case <-check.done:
		return check.result, check.err
	case <-timer.C:
		return CheckResult{}, q.withdraw(check)
	case <-ctx.Done():
		return CheckResult{}, fmt.Errorf("palisade: %w, after %s", ctx.Err(), q.withdraw(check).describe())
	}
}

func (q *checkQueue) add(check *pendingCheck) {
	q.mutex.Lock()
	defer q.mutex.Unlock()
	check.place = q.waiting.PushBack(check)
	if q.senders < checkRequestsMax {
		q.senders++
		go q.sendAll()
	}
}

// withdraw removes a check whose caller gives up, and returns the reason why it has no result.
func (q *checkQueue) withdraw(check *pendingCheck) *Error {
	q.mutex.Lock()
	defer q.mutex.Unlock()
	q.waiting.Remove(check.place)
	check.isAbandoned = true
	if q.failure == nil {
		return unreachable("no node answered the check in time")
	}
	failure := *q.failure
	return &failure
}

func (q *checkQueue) sendAll() {
	batch := q.take(nil)
	for len(batch) > 0 {
		batch = q.take(q.send(batch))
	}
}

// take puts a refused batch back, and returns the next one. If that is empty, the sender must end.
func (q *checkQueue) take(refused []*pendingCheck) (batch []*pendingCheck) {
	q.mutex.Lock()
	defer q.mutex.Unlock()
	if len(refused) > 0 {
		q.itemsMax = len(refused) / 2
	}
	for index := len(refused) - 1; index >= 0; index-- {
		if check := refused[index]; !check.isAbandoned {
			check.place = q.waiting.PushFront(check)
		}
	}
	for bytes := 0; q.waiting.Len() > 0 && len(batch) < q.itemsMax && bytes < checkBytesMax; {
		check := q.waiting.Remove(q.waiting.Front()).(*pendingCheck)
		batch = append(batch, check)
		bytes += len(check.request)
	}
	if len(batch) == 0 {
		q.senders--
	}
	return batch
}

// send answers the callers in a batch, or returns the batch if it must be split.
func (q *checkQueue) send(batch []*pendingCheck) (refused []*pendingCheck) {
	began := time.Now()
	results, failure := q.call(batch)
	if failure != nil && failure.isFinal() && len(batch) > 1 {
		return batch
	}
	if failure == nil && len(results) != len(batch) {
		failure = unreachable("the response has %d results for %d checks", len(results), len(batch))
	}
	if failure == nil {
		q.noteSuccess(batch[0], time.Since(began))
	}
	for index, check := range batch {
		if failure == nil {
			check.result = results[index]
		} else {
			own := *failure
			check.err = &own
		}
		close(check.done)
	}
	return nil
}

// call outlives its callers. Otherwise, with deadlines below the hedge delay, the client would never leave a frozen node.
func (q *checkQueue) call(batch []*pendingCheck) ([]CheckResult, *Error) {
	operation, body := encodeChecks(batch)
	limits := limits{hedgeDelay: q.hedgeDelay, timeout: callTimeout, onFailure: q.noteFailure}
	reply, failure := q.cluster.call(context.Background(), operation, body, limits)
	if failure != nil {
		return nil, failure
	}
	if reply.Result != nil {
		return []CheckResult{*reply.Result}, nil
	}
	return reply.Results, nil
}

func encodeChecks(batch []*pendingCheck) (operation string, body []byte) {
	if len(batch) == 1 {
		return "check_sequencer", batch[0].request
	}
	body = make([]byte, 0, (len(batch)+2)*len(batch[0].request))
	separator := `{"items":[`
	for _, check := range batch {
		body = append(append(body, separator...), check.request...)
		separator = ","
	}
	return "check", append(body, "]}"...)
}

func (q *checkQueue) noteSuccess(oldest *pendingCheck, took time.Duration) {
	q.mutex.Lock()
	defer q.mutex.Unlock()
	q.slowNode.record(took, oldest.isAbandoned)
	q.failure = nil
	if q.itemsMax < checkItemsMax {
		q.itemsMax++
	}
}

// noteFailure prefers a node's response to a network error. A final error concerns only its own request.
func (q *checkQueue) noteFailure(failure *Error) {
	q.mutex.Lock()
	defer q.mutex.Unlock()
	if !failure.isFinal() && (q.failure == nil || q.failure.status == 0 || failure.status != 0) {
		q.failure = failure
	}
}
