//go:build cluster

// These tests cover the warnings for a caller that would otherwise wait in silence.

package palisade

import (
	"context"
	"errors"
	"log"
	"strings"
	"testing"
	"time"
)

func captureLog(t *testing.T) logLines {
	lines := make(logLines, 100)
	log.SetOutput(lines)
	t.Cleanup(func() { log.SetOutput(&logged) })
	return lines
}

// await skips the lines that earlier tests log in the background.
func (l logLines) await(t *testing.T, want string) {
	t.Helper()
	for timeout := time.After(time.Minute); ; {
		select {
		case line := <-l:
			if strings.Contains(line, want) {
				return
			}
		case <-timeout:
			t.Fatalf("the client didn't log %q", want)
		}
	}
}

func (l logLines) expectNone(t *testing.T, unwanted string) {
	t.Helper()
	for len(l) > 0 {
		line := <-l
		expect(t, line, strings.Contains(line, unwanted), false)
	}
}

func waitUntil(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for began := time.Now(); !condition(); time.Sleep(10 * ms) {
		expect(t, what, time.Since(began) < time.Minute, true)
	}
}

// lockAndUnlock runs in another goroutine, and returns the channel for its result.
func lockAndUnlock(ctx context.Context, client *Client, name string) <-chan error {
	result := make(chan error, 1)
	go func() {
		lock, err := client.Lock(ctx, name)
		if err == nil {
			err = lock.Unlock()
		}
		result <- err
	}()
	return result
}

func waitForQueue(t *testing.T, client *Client, name string) {
	waitUntil(t, "the request is queued", func() bool {
		state, err := client.readLock(background, name)
		return err == nil && len(state.Queue) > 0
	})
}

func TestEachOutageGetsOneWarningAndNoWaiterFails(t *testing.T) {
	lines, front := captureLog(t), newProxy(t, connect(t))
	client := front.connect(t)
	for outage := 0; outage < 2; outage++ {
		front.isSilent.Store(true)
		first, second := lockAndUnlock(background, client, t.Name()+"/1"), lockAndUnlock(background, client, t.Name()+"/2")
		lines.await(t, "is waiting for the cluster")
		front.isSilent.Store(false)
		front.stop()
		front.start(t)
		must(t, <-first)
		must(t, <-second)
		lines.expectNone(t, "is waiting for the cluster")
	}
}

func TestQueuedWaiterWarnsOfAnOutage(t *testing.T) {
	lines, direct := captureLog(t), connect(t)
	blocker, front := hold(t, direct, t.Name()), newProxy(t, direct)
	result := lockAndUnlock(background, front.connect(t), t.Name())
	waitForQueue(t, direct, t.Name())
	front.stop()
	lines.await(t, "the request for "+t.Name()+" is waiting for the cluster")
	front.start(t)
	must(t, blocker.Unlock())
	must(t, <-result)
}

func TestLongWaitInAHealthyClusterLogsNothing(t *testing.T) {
	lines, client := captureLog(t), connect(t)
	defer hold(t, client, t.Name()).Unlock()
	ctx, cancel := context.WithTimeout(background, 2*outageWarning)
	defer cancel()
	result := lockAndUnlock(ctx, client, t.Name())
	expect(t, "the observer ends", client.Observe(ctx, t.Name(), func(*Holder) {}) == context.DeadlineExceeded, true)
	expect(t, "the wait ends", errors.Is(<-result, context.DeadlineExceeded), true)
	lines.expectNone(t, "is waiting for")
}

func TestGoroutineThatWaitsForItselfIsWarned(t *testing.T) {
	lines, client := captureLog(t), connect(t)
	type acquire func(ctx context.Context, name string) (interface{ Unlock() error }, error)
	one := func(options ...Option) acquire {
		return func(ctx context.Context, name string) (interface{ Unlock() error }, error) {
			return client.Lock(ctx, name, options...)
		}
	}
	set := func(ctx context.Context, name string) (interface{ Unlock() error }, error) {
		return client.LockAll(ctx, []string{name + "/other", name})
	}
	for name, calls := range map[string][2]acquire{
		"exclusive": {one(), one()}, "upgrade": {one(Shared()), one()}, "behind-a-writer": {one(Shared()), one(Shared())},
		"inside-a-set": {set, one()}, "set-inside": {one(Shared()), set},
	} {
		name = t.Name() + "/" + name
		outer, err := calls[0](background, name)
		must(t, err)
		writer := lockAndUnlock(background, client, name)
		waitForQueue(t, client, name)
		ctx, cancel := context.WithTimeout(background, time.Minute)
		go func(want string) {
			defer cancel()
			for !strings.Contains(<-lines, want) {
			}
		}("is waiting for " + name + ", which it has acquired itself")
		_, err = calls[1](ctx, name)
		expect(t, name+" is warned", errors.Is(err, context.Canceled), true)
		must(t, outer.Unlock())
		must(t, <-writer)
	}
}
