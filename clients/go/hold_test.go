//go:build cluster

// These tests cover what a program forgets or interrupts: locks and clients that become garbage, panics, and canceled contexts.

package palisade

import (
	"context"
	"errors"
	"log"
	"runtime"
	"strings"
	"testing"
	"time"
)

func collectUntil(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for began := time.Now(); !condition(); time.Sleep(20 * ms) {
		runtime.GC()
		// Idle connections end on their own after a minute.
		expect(t, what, time.Since(began) < 45*time.Second, true)
	}
}

func isHeld(t *testing.T, client *Client, name string) bool {
	holder, err := client.Holder(background, name)
	must(t, err)
	return holder != nil
}

func hold(t *testing.T, client *Client, name string, options ...Option) *Lock {
	lock, err := client.Lock(background, name, options...)
	must(t, err)
	return lock
}

type logLines chan string

func (l logLines) Write(line []byte) (int, error) {
	l <- string(line)
	return len(line), nil
}

func TestGarbageLockEndsUnlessItsValuesAreInUse(t *testing.T) {
	warnings := make(logLines, 100)
	log.SetOutput(warnings)
	defer log.SetOutput(&logged)
	client := connect(t)
	work := hold(t, client, "garbage/context").Context(background)
	hold(t, client, "garbage/token").Token()
	hold(t, client, "garbage/done").Done()
	hold(t, client, "garbage/forgotten")
	count := 0
	collectUntil(t, "three locks are named", func() bool {
		if len(warnings) > 0 && strings.Contains(<-warnings, "garbage/") {
			count++
		}
		return count == 3
	})
	collectUntil(t, "the forgotten lock is free", func() bool { return !isHeld(t, client, "garbage/forgotten") })
	for _, name := range []string{"garbage/context", "garbage/token", "garbage/done"} {
		expect(t, name+" is held", isHeld(t, client, name), true)
		breakLock(t, client, name)
	}
	<-work.Done()
}

func TestOnlyLockOfAClientExpiresAsGarbage(t *testing.T) {
	logged.allow(t.Name() + " (token")
	client, err := Connect(Config{TTL: 5 * time.Second})
	must(t, err)
	hold(t, client, t.Name(), LockDelay(time.Minute))
	collectUntil(t, "the hold ends", func() bool { return !isHeld(t, client, t.Name()) })
	_, err = client.TryLock(background, t.Name())
	expect(t, "the lock-delay follows", errors.Is(err, ErrHeld), true)
}

func TestGarbageClientsLeaveNoGoroutine(t *testing.T) {
	before := runtime.NumGoroutine()
	for count := 0; count < 10; count++ {
		client, err := Connect(Config{})
		must(t, err)
		must(t, hold(t, client, t.Name(), HoldMax(time.Hour)).Unlock())
	}
	collectUntil(t, "all goroutines end", func() bool { return runtime.NumGoroutine() <= before })
}

func TestOnceRecordsNoPanicAndNoCanceledJob(t *testing.T) {
	client := connect(t)
	func() {
		defer func() { expect(t, "the panic", recover() == "planted", true) }()
		_, _ = client.Once(background, t.Name(), "key", func(context.Context, *Run) error { panic("planted") })
	}()
	ctx, cancel := context.WithCancel(background)
	ran, err := client.Once(ctx, t.Name(), "key", func(ctx context.Context, _ *Run) error {
		cancel()
		<-ctx.Done()
		return nil
	})
	expect(t, "the job was canceled", ran && errors.Is(err, context.Canceled), true)
	for _, want := range []bool{true, false} {
		ran, err = client.Once(background, t.Name(), "key", func(context.Context, *Run) error { return nil })
		must(t, err)
		expect(t, "the job has run", ran, want)
	}
}
