// This file implements LeaseTransport, through which Kubernetes' leader election uses Palisade. docs/internals/leases.md describes
// its headers.

package palisade

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"sync"
	"time"
)

// A LeaseTransport sends the requests of client-go's leader election to the nodes, and gives the leader its fencing token.
//
//	leases, err := palisade.NewLeaseTransport(palisade.Config{})
//	options.LeaderElectionConfig = &rest.Config{Host: "https://palisade", Transport: leases}
//	go func() { <-leases.Lost(); os.Exit(1) }()
//
// It serves one hold of one Lease. After a loss it refuses all requests, so that the process can't lead again with old state.
// It never continues the hold of another process, even one with the same identity, so no two processes get the same token.
type LeaseTransport struct {
	client *Client
	lost   chan struct{}
	// process is a random ID, with which the nodes tell this transport from others with the same identity.
	process string

	mutex     sync.Mutex
	token     int64
	sequencer string
	lease     lease
	ttl       time.Duration
	checked   instant
	// ended says why the hold has ended, or is nil.
	ended error
}

// NewLeaseTransport reads the context file and returns a transport. The elector chooses the name of the holder and the TTL. The
// TTL of the config only says when to ask the next node: after a tenth of it.
func NewLeaseTransport(config Config) (*LeaseTransport, error) {
	client, err := Connect(config)
	if err != nil {
		return nil, err
	}
	var process [16]byte
	if _, err := rand.Read(process[:]); err != nil {
		return nil, fmt.Errorf("palisade: could not create an ID for this process: %w", err)
	}
	return &LeaseTransport{client: client, lost: make(chan struct{}), process: hex.EncodeToString(process[:])}, nil
}

// Token returns the fencing token, or 0 if this process hasn't become the leader yet. It never changes afterwards.
func (t *LeaseTransport) Token() int64 {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	return t.token
}

// Sequencer returns a signed JWT that proves the hold to other services. It is empty without a token, or if the cluster has no key.
func (t *LeaseTransport) Sequencer() string {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	return t.sequencer
}

// Lost returns a channel that is closed when this process has lost the Lease. Exit then. A release doesn't close it.
func (t *LeaseTransport) Lost() <-chan struct{} { return t.lost }

// Err returns nil unless the hold has ended. Then its result matches [ErrLost] or [ErrUnlocked]. It reads the clocks, so it is
// correct immediately after a freeze.
func (t *LeaseTransport) Err() error {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	return t.checkLocked()
}

func (t *LeaseTransport) checkLocked() error {
	at := now()
	if t.ended == nil && t.token != 0 && t.lease.remaining(at) == 0 {
		reason := "it wasn't renewed in time"
		if pause := describePause(t.checked, at, t.ttl); pause != "" {
			reason += ", because " + pause
		}
		t.loseLocked(reason)
	}
	t.checked = at
	return t.ended
}

func (t *LeaseTransport) loseLocked(reason string) {
	t.ended = &Error{Name: lockLost, Detail: "lost the Lease: " + reason, Advice: "Exit, and start the process again."}
	close(t.lost)
}

// RoundTrip implements [http.RoundTripper]. It ignores the host of the request, and tries all nodes.
func (t *LeaseTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	body, err := readBody(request)
	if err != nil {
		return nil, err
	}
	if err := t.Err(); err != nil {
		return nil, err
	}
	limits, token := limits{hedgeDelay: renewHedgeDelay(t.client.ttl), timeout: callTimeout}, t.Token()
	reply, failure := t.client.cluster.hedge(request.Context(), limits, func(ctx context.Context, to *route) (*response, *Error) {
		header := http.Header{}
		for _, name := range []string{"Accept", "Content-Type", "User-Agent"} {
			header[name] = request.Header[name]
		}
		header.Set("Palisade-Process", t.process)
		if token != 0 {
			header.Set("Palisade-Token", strconv.FormatInt(token, 10))
		}
		raw, failure := t.client.cluster.transport.exchange(ctx, to, message{request.Method, request.URL.RequestURI(), header, body}, limits)
		if failure != nil {
			return nil, failure
		}
		return decodeObject(to.endpoint, raw)
	})
	if err := request.Context().Err(); failure != nil && err != nil {
		return nil, fmt.Errorf("palisade: %w, after %s", err, failure.describe())
	} else if failure != nil {
		return nil, failure
	}
	if err := t.observe(request, reply.raw); err != nil {
		return nil, err
	}
	result := *reply.raw.Response
	result.Request, result.Body = request, io.NopCloser(bytes.NewReader(reply.raw.content))
	return &result, nil
}

func readBody(request *http.Request) ([]byte, error) {
	if request.Body == nil {
		return nil, nil
	}
	defer request.Body.Close()
	return io.ReadAll(request.Body)
}

// An object has the fields that the transport reads from a Lease or a Status.
type object struct {
	Kind, Reason, Message string
	Spec                  struct {
		LeaseDurationSeconds int
	}
}

// decodeObject returns the responses that the elector must see. The others are failures, after which the next node is asked.
func decodeObject(endpoint string, raw rawResponse) (*response, *Error) {
	var decoded object
	if json.Unmarshal(raw.content, &decoded) != nil || decoded.Kind == "" {
		return nil, unreachable("%s sent status %d, but not the response of a Palisade node that serves Leases", endpoint, raw.StatusCode)
	}
	failure := &Error{Name: decoded.Reason, Detail: decoded.Message, status: raw.StatusCode}
	if raw.StatusCode == http.StatusUnauthorized {
		failure.Name = unauthenticated
	}
	if raw.StatusCode >= 400 && !failure.isFinal() {
		return nil, failure
	}
	return &response{raw: raw}, nil
}

// observe applies what a response says about the hold. It fails if the elector must not rely on the response.
func (t *LeaseTransport) observe(request *http.Request, raw rawResponse) error {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	// A response that arrives after the end of the local lease must not bring the hold back.
	if err := t.checkLocked(); err != nil {
		return err
	}
	var decoded object
	_ = json.Unmarshal(raw.content, &decoded)
	isUpdate := request.Method == http.MethodPut || request.Method == http.MethodPatch
	token, _ := strconv.ParseInt(raw.Header.Get("Palisade-Token"), 10, 64)
	switch {
	case raw.Header.Get("Palisade-Lost") != "":
		t.loseLocked("the cluster has ended the hold")
	case token != 0 && t.token != 0 && token != t.token:
		t.loseLocked(fmt.Sprintf("it has the token %d now", token))
		return t.ended
	case token != 0:
		return t.extendLocked(token, raw, decoded)
	case t.token != 0 && isUpdate && raw.StatusCode == http.StatusOK:
		t.ended = ErrUnlocked
	}
	return nil
}

func (t *LeaseTransport) extendLocked(token int64, raw rawResponse, decoded object) error {
	safeMs, _ := strconv.ParseInt(raw.Header.Get("Palisade-Safe-Ms"), 10, 64)
	next := lease{sent: raw.sent, safe: time.Duration(safeMs) * time.Millisecond}
	if next.remaining(now()) == 0 {
		return unreachable("the response arrived after the end of its lease")
	}
	if t.token == 0 {
		go t.watch()
	}
	t.token, t.sequencer, t.lease = token, raw.Header.Get("Palisade-Sequencer"), t.lease.extended(next, now())
	t.ttl = time.Duration(decoded.Spec.LeaseDurationSeconds) * time.Second
	return nil
}

// watch closes Lost in time, also if the elector sends no request.
func (t *LeaseTransport) watch() {
	for t.Err() == nil {
		time.Sleep(tick)
	}
}
