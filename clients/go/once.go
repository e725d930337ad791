// This file runs a job once for each key. It keeps the same record as `palisade lock --once` (docs/use/cron.md).

package palisade

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

const (
	onceKeysMax        = 32
	onceKeyBytesMax    = 100
	checkpointBytesMax = 4096
	metadataBytesMax   = 4096
	// The revisions keep a delayed copy of the empty record from overwriting the real one.
	reserveRevision = 1
	recordRevision  = 2
	// recordPatience is the time for which a finished job tries to save its record. It is the same in all clients.
	recordPatience = 5 * time.Minute
	recordPause    = 250 * time.Millisecond
)

// A Run is one attempt of a job in [Client.Once]. It holds the job's lock.
type Run struct {
	client *Client
	lock   *Lock
	key    string
}

// Token returns the fencing token of this attempt.
func (r *Run) Token() int64 { return r.lock.Token() }

// Sequencer is like [Lock.Sequencer].
func (r *Run) Sequencer() string { return r.lock.Sequencer() }

// Err is like [Lock.Err].
func (r *Run) Err() error { return r.lock.Err() }

// IdempotencyKey returns NAME:KEY, which is the same in each attempt. Send it to services that can't check a token.
func (r *Run) IdempotencyKey() string { return r.lock.Name() + ":" + r.key }

// Once waits for the lock, and calls job unless that has already succeeded with this key. ran says whether it has called job.
// If no node is reachable and ctx has a deadline, Once logs a warning and waits.
//
// The context of job ends with ctx, or when the lock is lost. The key is recorded only if job returns nil before that. Otherwise
// the next caller repeats the job. If the cluster is unreachable after the job, Once tries for up to 5 min to record the key, but
// only for 10 s after the end of ctx. The options are [HoldMax], [LockDelay] and [Metadata].
//
// If job has written in a transaction of a wrapped pool that is still open, Once returns, but keeps the lock. The commit then records
// the key and unlocks, and a rollback only unlocks. Until then, this goroutine skips the same key, and can't wait for this lock.
func (c *Client) Once(ctx context.Context, name, key string, job func(context.Context, *Run) error, options ...Option) (ran bool, err error) {
	if err := checkOnce(key, options); err != nil {
		return false, err
	}
	if run := c.ownPendingRun(&lockRequest{Lock: name}); run != nil && run.key == key {
		return false, nil
	}
	_, hasDeadline := ctx.Deadline()
	request := lockRequest{Lock: name, Wait: true, isPatient: hasDeadline, isJob: true}
	lock, err := c.acquire(ctx, request, append(options[:len(options):len(options)], labeled(key)))
	if err != nil {
		return false, err
	}
	lock.state().work = &openWork{}
	isPending := false
	defer func() {
		if !isPending {
			lock.unlockWithin(ctx)
		}
	}()
	held, cancel := context.WithCancel(ctx)
	defer cancel()
	held = lock.Context(held)
	keys, err := c.openRecord(held, lock)
	if stop := interruption(ctx, lock); stop != nil {
		return false, stop
	}
	if err != nil {
		return false, err
	}
	if contains(keys, key) {
		tellSkip(name, key)
		return false, nil
	}
	run := &Run{c, lock, key}
	if err := job(held, run); err != nil {
		return true, err
	}
	// A job that was told to stop may return nil with its work half done.
	if stop := interruption(ctx, lock); stop != nil {
		return true, stop
	}
	if isPending = run.recordAtCommit(keys); isPending {
		return true, nil
	}
	return true, run.record(ctx, keys)
}

func (r *Run) record(ctx context.Context, earlier []string) error {
	if err := r.client.saveRecord(ctx, r.lock, withKey(earlier, r.key)); err != nil {
		return fmt.Errorf("palisade: could not record that %s has run for %q, so it may run again: %w", r.lock.Name(), r.key, err)
	}
	return nil
}

// recordAtCommit returns false if the run has no open transaction to wait for.
func (r *Run) recordAtCommit(earlier []string) bool {
	pendingRuns.Store(r, goroutineID())
	isPending := r.state().work.postpone(func(hasCommitted bool) {
		defer pendingRuns.Delete(r)
		defer r.lock.Unlock()
		if !hasCommitted {
			return
		}
		// An error from Commit would tell the program that its work is undone.
		if err := r.record(context.Background(), earlier); err != nil {
			log.Print(err)
		}
	})
	if !isPending {
		pendingRuns.Delete(r)
	}
	return isPending
}

// labeled adds the line to the metadata from which the cluster learns the key of a run, if it fits.
func labeled(key string) Option {
	return func(r *lockRequest) {
		if metadata := r.Metadata + "\npalisade-once: " + key; len(metadata) <= metadataBytesMax {
			r.Metadata = metadata
		}
	}
}

func interruption(ctx context.Context, lock *Lock) error {
	if err := lock.Err(); err != nil {
		return err
	}
	return ctx.Err()
}

// unlockWithin releases the lock, but waits for the response only a moment longer than ctx. The client keeps trying anyway.
func (l *Lock) unlockWithin(ctx context.Context) {
	unlocked := make(chan error, 1)
	go func() { unlocked <- l.Unlock() }()
	select {
	case <-unlocked:
	case <-ctx.Done():
		select {
		case <-unlocked:
		case <-time.After(cleanupWait):
		}
	}
}

func checkOnce(key string, options []Option) error {
	var request lockRequest
	for _, option := range options {
		option(&request)
	}
	switch {
	case request.Capacity != nil || request.Mode != "":
		return badArgument("Once can't have the options Capacity and Shared")
	case strings.TrimSpace(key) == "":
		return badArgument("the key is empty")
	case len(key) > onceKeyBytesMax:
		return badArgument("the key must have at most %d bytes, but has %d", onceKeyBytesMax, len(key))
	case !utf8.ValidString(key) || strings.IndexFunc(key, unicode.IsControl) >= 0:
		return badArgument("the key %q has a control character, or isn't UTF-8", key)
	}
	return nil
}

// openRecord returns the keys that have succeeded, the oldest first.
func (c *Client) openRecord(ctx context.Context, lock *Lock) ([]string, error) {
	state, err := c.readLock(ctx, lock.Name())
	if err != nil {
		return nil, err
	}
	if state.Token != lock.Token() {
		return nil, &Error{Name: lockLost, Detail: fmt.Sprintf("lost %v before the job began", lock)}
	}
	for _, slot := range state.Slots {
		if slot.Slot == 0 && slot.Checkpoint != "" {
			return parseRecord(lock.Name(), slot.Checkpoint)
		}
	}
	// If the cluster has no room for another checkpoint, fail before the job runs. Afterwards, each process would repeat it.
	return nil, c.saveCheckpoint(ctx, lock, "[]", reserveRevision)
}

func (c *Client) saveCheckpoint(ctx context.Context, lock *Lock, text string, revision int) error {
	_, err := c.callLimited(ctx, "set_checkpoint", checkpointRequest(lock, text, revision))
	if lost := lock.Err(); err != nil && lost != nil {
		return lost
	}
	return err
}

// saveRecord continues after the end of the local lease, because the cluster checks the token, and may have kept the hold. The job
// is done, so the end of ctx doesn't cancel an attempt.
func (c *Client) saveRecord(ctx context.Context, lock *Lock, text string) error {
	deadline := time.Now().Add(recordPatience)
	for {
		_, err := c.callLimited(context.Background(), "set_checkpoint", checkpointRequest(lock, text, recordRevision))
		var failure *Error
		if !errors.As(err, &failure) || failure.isFinal() || failure.isDenial() || ctx.Err() != nil || time.Now().After(deadline) {
			return err
		}
		time.Sleep(recordPause)
	}
}

func checkpointRequest(lock *Lock, text string, revision int) map[string]any {
	return map[string]any{
		"key": lock.session.key, "number": lock.acquisition.number, "token": lock.Token(),
		"lock": lock.Name(), "checkpoint": text, "revision": revision,
	}
}

func parseRecord(name, checkpoint string) ([]string, error) {
	foreign := badArgument("the checkpoint of %s doesn't come from Once; use another lock", name)
	var items []any
	if json.Unmarshal([]byte(checkpoint), &items) != nil || items == nil {
		return nil, foreign
	}
	var keys []string
	for _, item := range items {
		key, isText := item.(string)
		if !isText {
			return nil, foreign
		}
		keys = append(keys, key)
	}
	return keys, nil
}

// withKey returns the checkpoint with one more key. Keys with many quotes need more room, so then fewer are kept.
func withKey(keys []string, key string) string {
	var quoted []string
	for _, each := range append(keys, key) {
		quoted = append(quoted, quote(each))
	}
	for len(quoted) > onceKeysMax || len("[]")+len(strings.Join(quoted, ",")) > checkpointBytesMax {
		quoted = quoted[1:]
	}
	return "[" + strings.Join(quoted, ",") + "]"
}

// quote escapes only what JSON requires. encoding/json escapes more, so fewer keys would fit than in the other clients.
func quote(text string) string {
	var escaped strings.Builder
	for _, character := range text {
		switch {
		case character < ' ':
			fmt.Fprintf(&escaped, `\u%04x`, character)
		case character == '"' || character == '\\':
			escaped.WriteString(`\` + string(character))
		default:
			escaped.WriteRune(character)
		}
	}
	return `"` + escaped.String() + `"`
}

func contains(keys []string, key string) bool {
	for _, each := range keys {
		if each == key {
			return true
		}
	}
	return false
}
