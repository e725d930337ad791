//go:build cluster

// These tests cover what is specific to Go in multi-lock requests. clients/conformance tests the behavior that all clients share.

package palisade

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
)

func holdAll(t *testing.T, client *Client, options ...Option) *LockSet {
	set, err := client.LockAll(background, []string{t.Name() + "/b", t.Name() + "/a"}, options...)
	must(t, err)
	return set
}

func TestInvalidLockSetFailsBeforeAnyRequest(t *testing.T) {
	client, err := Connect(Config{Endpoints: []string{"127.0.0.1:1"}})
	must(t, err)
	errorOf := func(names []string, options ...Option) error {
		_, err := client.LockAll(background, names, options...)
		return err
	}
	_, single := client.Lock(background, "a", SharedLocks("b"))
	for want, err := range map[string]error{
		"but has 0":       errorOf(nil),
		"but has 65":      errorOf(make([]string, locksMax), SharedLocks("a")),
		"lists a twice":   errorOf([]string{"a", "a"}),
		"lists b twice":   errorOf([]string{"a", "b"}, SharedLocks("b")),
		"a, b can't have": errorOf([]string{"a", "b"}, Capacity(2)),
		"only LockAll":    single,
		"SharedLocks":     client.OwnShards(background, "a", 1, nil, SharedLocks("b")),
	} {
		expect(t, fmt.Sprint(err), nameOf(err) == "BAD_ARGUMENT" && strings.Contains(err.Error(), want), true)
	}
}

func TestUnlockingOneLockEndsItsSet(t *testing.T) {
	client := connect(t)
	set := holdAll(t, client)
	first, second := set.Locks()[0], set.Lock(t.Name()+"/a")
	expect(t, "the first lock", first.Name(), t.Name()+"/b")
	expect(t, "an unknown lock", set.Lock("other"), nil)
	work := second.Context(background)
	must(t, first.Unlock())
	<-work.Done()
	<-set.Done()
	expect(t, "the set is unlocked", errors.Is(set.Err(), ErrUnlocked), true)
	expect(t, "the second lock is held", isHeld(t, client, second.Name()), false)
	must(t, set.Unlock())
}

func TestSharedAppliesToAllLocksOfASet(t *testing.T) {
	client := connect(t)
	defer holdAll(t, client, Shared()).Unlock()
	names := []string{t.Name() + "/a", t.Name() + "/b"}
	readers, err := client.TryLockAll(background, nil, SharedLocks(names...))
	must(t, err)
	expect(t, "a fence sees a shared hold", readers.Locks()[1].facts().isShared, true)
	must(t, readers.Unlock())
	_, err = client.TryLockAll(background, names)
	expect(t, "a writer must wait", errors.Is(err, ErrHeld), true)
}

func TestSetIsGarbageOnlyWithItsLastLock(t *testing.T) {
	lines, client := captureLog(t), connect(t)
	defer hold(t, client, t.Name()).Unlock()
	kept := holdAll(t, client).Locks()[1]
	hold(t, client, t.Name()+"/forgotten")
	collectUntil(t, "the collector has run", func() bool { return !isHeld(t, client, t.Name()+"/forgotten") })
	must(t, kept.Err())
	runtime.KeepAlive(kept)
	collectUntil(t, "the set is released", func() bool { return !isHeld(t, client, t.Name()+"/b") })
	lines.await(t, t.Name()+"/a (token")
}

// A program that only knows single locks may not unlock after a loss.
func TestLostSetIsReleasedAsGarbage(t *testing.T) {
	lines, client := captureLog(t), connect(t)
	defer hold(t, client, t.Name()).Unlock()
	set := holdAll(t, client)
	done := set.Done()
	set.Locks()[0].lose(&StaleTokenError{})
	<-done
	expect(t, "the other lock is held", isHeld(t, client, t.Name()+"/a"), true)
	expect(t, "the other lock counts as lost", errors.Is(set.Locks()[1].Err(), ErrLost), true)
	collectUntil(t, "the set is released", func() bool { return !isHeld(t, client, t.Name()+"/a") })
	lines.await(t, t.Name()+"/a (token")
}

func TestSetDoesNotWaitForItsOwnPendingRun(t *testing.T) {
	client := connect(t)
	var work *openWork
	_, err := client.Once(background, t.Name(), "key", func(_ context.Context, run *Run) error {
		work = run.state().work
		work.add()
		return nil
	})
	must(t, err)
	defer work.settle(true)
	ctx, cancel := context.WithTimeout(background, callTimeout)
	defer cancel()
	_, err = client.LockAll(ctx, []string{t.Name() + "/other", t.Name()})
	expect(t, fmt.Sprint(err), nameOf(err), "BAD_ARGUMENT")
}
