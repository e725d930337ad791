// This file delays the record of a run until the transactions in which it has written have committed.

package palisade

import (
	"fmt"
	"runtime"
	"strings"
	"sync"
)

// openWork counts the open transactions in which one run has written.
type openWork struct {
	mutex sync.Mutex
	count int
	// conclude is set from the end of the job until the end of its last transaction.
	conclude  func(hasCommitted bool)
	hasFailed bool
}

func (w *openWork) add() {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	w.count++
}

// postpone returns false, and never calls conclude, if no transaction is open.
func (w *openWork) postpone(conclude func(hasCommitted bool)) bool {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	if w.count > 0 {
		w.conclude = conclude
	}
	return w.count > 0
}

func (w *openWork) isPending() bool {
	if w == nil {
		return false
	}
	w.mutex.Lock()
	defer w.mutex.Unlock()
	return w.conclude != nil
}

// settle notes the end of a transaction. A rollback before the end of the job doesn't count, because the job may have tried again.
func (w *openWork) settle(hasCommitted bool) {
	w.mutex.Lock()
	w.count--
	conclude := w.conclude
	w.hasFailed = w.hasFailed || conclude != nil && !hasCommitted
	isComplete := !w.hasFailed
	isLast := w.count == 0
	if isLast {
		w.conclude = nil
	}
	w.mutex.Unlock()
	if isLast && conclude != nil {
		conclude(isComplete)
	}
}

// An openWrite says that a run has written in a transaction.
type openWrite struct {
	work *openWork
	// laterSavepoints are those after the job's last write. A rollback to any other one undoes a part of the job.
	laterSavepoints []string
	isUndone        bool
}

func (g *gate) noteWrite(text string) {
	for _, u := range g.tx.uses {
		work := u.hold.state().work
		isAfterJob := u.hold.Err() != nil || work.isPending()
		if work != nil && u.isChecked && !isAfterJob && g.store.mayWrite(text) {
			g.tx.writeOf(work).laterSavepoints = nil
		}
	}
}

func (t *transactionState) writeOf(work *openWork) *openWrite {
	for _, write := range t.writes {
		if write.work == work {
			return write
		}
	}
	work.add()
	write := &openWrite{work: work}
	t.writes = append(t.writes, write)
	return write
}

func (g *gate) noteSavepoint(s statement) {
	for _, write := range g.tx.writes {
		name := savepointName(s.text)
		if s.kind == savepointKind {
			write.laterSavepoints = append(write.laterSavepoints, name)
		} else if write.work.isPending() && !contains(write.laterSavepoints, name) {
			write.isUndone = true
		}
	}
}

// pendingRuns has the goroutine that has called Once, for each *Run that waits for a commit. That goroutine probably has to commit,
// so it must not wait for the lock. The map is global, because a job may create a new client each time.
var pendingRuns sync.Map

// ownPendingRun returns nil unless a run of this goroutine keeps a requested lock for a commit.
func (c *Client) ownPendingRun(request *lockRequest) (own *Run) {
	pendingRuns.Range(func(key, caller any) bool {
		run := key.(*Run)
		if request.includes(run.lock.Name()) && areEqual(run.client.endpoints, c.endpoints) && run.Err() == nil && caller == goroutineID() {
			own = run
		}
		return own == nil
	})
	return own
}

func (r *Run) stillPending() error {
	detail := fmt.Sprintf("your run of %s for %q keeps the lock until its transaction ends", r.lock.Name(), r.key)
	return &Error{Name: "BAD_ARGUMENT", Detail: detail, Advice: "Commit or roll back first."}
}

// goroutineID reads the start of a stack trace, such as "goroutine 7 [running]". Go has no other way to recognize a caller.
func goroutineID() string {
	trace := make([]byte, 64)
	return strings.Fields(string(trace[:runtime.Stack(trace, false)]))[1]
}
