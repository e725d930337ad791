//go:build cluster

// These tests need a cluster, which ./check starts. They cover what is specific to Go, such as goroutines and contexts.
// clients/conformance tests the behavior that all clients share.

package palisade

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

var background = context.Background()

func connect(t *testing.T) *Client {
	client, err := Connect(Config{TTL: 30 * time.Second})
	must(t, err)
	t.Cleanup(client.CloseIdleConnections)
	return client
}

func breakLock(t *testing.T, client *Client, name string) {
	holder, err := client.Holder(background, name)
	must(t, err)
	request := map[string]any{"lock": name, "token": holder.Token, "lock_delay_ms": 0}
	// The error is ignored: if the request is retried after it took effect, the retry fails. If the lock wasn't broken, the
	// test fails later.
	_, _ = client.cluster.call(background, "break_lock", toJSON(request), limits{hedgeDelay: callTimeout})
}

func TestGoroutinesGetRisingTokensAndNoneLeaks(t *testing.T) {
	const workers = 12
	client, before, results := connect(t), runtime.NumGoroutine(), make(chan error)
	var highest atomic.Int64
	work := func() error {
		lock, err := client.Lock(background, t.Name())
		if err != nil {
			return err
		}
		if highest.Swap(lock.Token()) >= lock.Token() || lock.Context(background).Err() != nil {
			return fmt.Errorf("%v isn't the newest holder", lock)
		}
		return lock.Unlock()
	}
	for i := 0; i < workers; i++ {
		go func() { results <- work() }()
	}
	for i := 0; i < workers; i++ {
		must(t, <-results)
	}
	for began := time.Now(); runtime.NumGoroutine() > before; time.Sleep(10 * ms) {
		client.CloseIdleConnections()
		expect(t, "all goroutines end", time.Since(began) < time.Minute, true)
	}
}

func TestHoldOutlastsTheContextOfTheWait(t *testing.T) {
	waiting, cancel := context.WithCancel(background)
	lock, err := connect(t).Lock(waiting, t.Name())
	cancel()
	must(t, err)
	work := lock.Context(background)
	must(t, work.Err())
	must(t, lock.Unlock())
	<-work.Done()
	expect(t, "the lock is unlocked", errors.Is(lock.Err(), ErrUnlocked), true)
	expect(t, "a new context has ended", lock.Context(background).Err() != nil, true)
	expect(t, "the remaining time", lock.Remaining(), 0)
}

// With a TTL of 30 s, the first renewal is due after 10 s. So the client only learns of the break from the response to Unlock.
func TestUnlockReportsALossThatOnlyTheClusterKnows(t *testing.T) {
	client := connect(t)
	lock, err := client.Lock(background, t.Name())
	must(t, err)
	breakLock(t, client, t.Name())
	expect(t, "the lock is lost", errors.Is(lock.Unlock(), ErrLost), true)
}

func TestDeadlineWithoutAClusterIsUnavailable(t *testing.T) {
	client, err := Connect(Config{Endpoints: []string{"127.0.0.1:1"}})
	must(t, err)
	ctx, cancel := context.WithTimeout(background, refusalMax)
	defer cancel()
	_, err = client.Lock(ctx, t.Name())
	var failure *Error
	expect(t, fmt.Sprint(err), errors.As(err, &failure) && failure.Name == unavailable, true)
}

func TestLogsHaveNoSecrets(t *testing.T) {
	client := connect(t)
	lock, err := client.Lock(background, t.Name())
	must(t, err)
	defer lock.Unlock()
	text := fmt.Sprintf("%+v %#v %+v", client, client, lock)
	for _, secret := range []string{client.cluster.transport.settings.Load().token, lock.session.key, lock.Sequencer()} {
		expect(t, "the text has a secret", strings.Contains(text, secret), false)
	}
}

// If the nodes wrote their grants in another form, the client would only become slower, and no other test would fail.
func TestNodesWriteGrantsInTheUsualForm(t *testing.T) {
	client := connect(t)
	s, err := newSession(client, false)
	must(t, err)
	body := `{"key":"` + s.key + `","ttl_ms":30000,"acquire":[{"number":1,"lock":"` + t.Name() + `"}]}`
	reply, failure := client.cluster.hedge(background, limits{hedgeDelay: time.Second, timeout: callTimeout},
		func(ctx context.Context, to *route) (*response, *Error) {
			header := http.Header{"Content-Type": {"application/json"}}
			raw, failure := client.cluster.transport.exchange(ctx, to, message{http.MethodPost, "/v1/batch", header, []byte(body)}, limits{})
			if failure == nil {
				_, failure = decode(to.endpoint, raw.StatusCode, raw.content, raw.sent)
			}
			return &response{raw: raw}, failure
		})
	if failure != nil {
		t.Fatal(failure)
	}
	_, _, ok := cutGrants(reply.raw.content)
	expect(t, "the fast path reads "+string(reply.raw.content), ok, true)
}
