//go:build cluster

// These tests cover what is specific to Go in observers. clients/conformance tests the behavior that all clients share.

package palisade

import (
	"context"
	"fmt"
	"testing"
)

// observe passes on each token, or 0 for no holder. Its observer blocks until the test takes the token.
func observe(t *testing.T, client *Client, name string) (tokens <-chan int64, stop func()) {
	ctx, cancel := context.WithTimeout(background, 4*callTimeout)
	reports, result := make(chan int64), make(chan error, 1)
	go func() {
		defer close(reports)
		result <- client.Observe(ctx, name, func(holder *Holder) {
			if holder == nil {
				holder = &Holder{}
			}
			select {
			case reports <- holder.Token:
			case <-ctx.Done():
			}
		})
	}()
	return reports, func() {
		cancel()
		expect(t, "the observer was canceled", <-result == context.Canceled, true)
	}
}

func awaitToken(t *testing.T, tokens <-chan int64, want int64) (skipped int) {
	for token := range tokens {
		if token == want {
			return skipped
		}
		skipped++
	}
	t.Fatalf("the observer didn't report the token %d", want)
	return skipped
}

func TestSlowObserverSkipsAheadAndDelaysNoOther(t *testing.T) {
	client := connect(t)
	slow, stopSlow := observe(t, client, t.Name())
	defer stopSlow()
	awaitToken(t, slow, 0)
	fast, stopFast := observe(t, client, t.Name())
	defer stopFast()
	for round := 0; round < 3; round++ {
		lock := hold(t, client, t.Name())
		awaitToken(t, fast, lock.Token())
		must(t, lock.Unlock())
	}
	last := hold(t, client, t.Name())
	defer last.Unlock()
	awaitToken(t, fast, last.Token())
	// It was blocked in one report, and may take one more state before the last one arrives.
	expect(t, "the observer has skipped holders", awaitToken(t, slow, last.Token()) <= 2, true)
}

func TestLastObserverEndsTheLongPoll(t *testing.T) {
	front := newProxy(t, connect(t))
	client := front.connect(t)
	for round := 0; round < 2; round++ {
		tokens, stop := observe(t, client, t.Name())
		awaitToken(t, tokens, 0)
		waitUntil(t, "a call is open", func() bool { return front.openCalls.Load() > 0 })
		stop()
		waitUntil(t, "the poll ends", func() bool {
			client.observers.mutex.Lock()
			defer client.observers.mutex.Unlock()
			return !client.observers.isRunning && front.openCalls.Load() == 0
		})
	}
}

func TestObserverWarnsOfASilentClusterAndContinues(t *testing.T) {
	lines, direct := captureLog(t), connect(t)
	front := newProxy(t, direct)
	tokens, stop := observe(t, front.connect(t), t.Name())
	defer stop()
	awaitToken(t, tokens, 0)
	front.isSilent.Store(true)
	lines.await(t, "the observer of "+t.Name()+" is waiting for the cluster")
	lock := hold(t, direct, t.Name())
	defer lock.Unlock()
	front.isSilent.Store(false)
	awaitToken(t, tokens, lock.Token())
}

func TestObserversShareOnePollUpToTheLimit(t *testing.T) {
	client := connect(t)
	var all []<-chan int64
	// A response has at most 128 changes.
	for number := 0; number < observedLocksMax; number++ {
		tokens, stop := observe(t, client, fmt.Sprint(t.Name(), "/", number))
		defer stop()
		all = append(all, tokens)
	}
	for _, tokens := range all {
		awaitToken(t, tokens, 0)
	}
	expect(t, "the error", nameOf(client.Observe(background, "another", func(*Holder) {})), "LIMIT_REACHED")
	repeated, stop := observe(t, client, t.Name()+"/0")
	defer stop()
	awaitToken(t, repeated, 0)
}

func TestObserverNeedsAFunction(t *testing.T) {
	expect(t, "the error", nameOf(connect(t).Observe(background, t.Name(), nil)), "BAD_ARGUMENT")
}

// JSON would change the name, so that no response would ever match it.
func TestObserverRefusesANameThatIsNotUTF8(t *testing.T) {
	ctx, cancel := context.WithTimeout(background, callTimeout)
	defer cancel()
	expect(t, "the error", nameOf(connect(t).Observe(ctx, "a\xff", func(*Holder) {})), "BAD_ARGUMENT")
}
