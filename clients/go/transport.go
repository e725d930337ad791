// This file sends one HTTP request to one node, and turns the result into a response or an Error. cluster.go does the retries.

package palisade

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"time"
)

// responseBytesMax limits the body of a response. The largest real response, that of get_lock, is smaller.
const responseBytesMax = 16 << 20

// A response has the fields that the client reads from the responses of all operations.
type response struct {
	Token     int64
	Slot      int
	Sequencer string
	SafeMs    int64 `json:"safe_ms"`
	RenewMs   int64 `json:"renew_ms"`
	Lock      struct {
		Slots []struct {
			Held      struct{ Holders []Holder }
			LockDelay *struct{} `json:"lock_delay"`
		}
		Queue []struct{}
	}
	// sent is when the client sent the request. The lease counts from then.
	sent instant
	// isQueued is set for status 202: the caller is still waiting, and must repeat the request to stay in the queue.
	isQueued bool
}

func (r *response) lease() lease {
	return lease{r.sent, time.Duration(r.SafeMs) * time.Millisecond, time.Duration(r.RenewMs) * time.Millisecond}
}

// A transport sends one request to one node. It uses neither proxies nor redirects, so only the nodes see the access token.
// It uses HTTP/1.1, where canceling a request closes its connection. So a stuck connection is never reused.
type transport struct {
	// routes has an entry for each endpoint, and never changes.
	routes   map[string]*route
	settings atomic.Pointer[settings]
}

func newTransport(initial *settings) *transport {
	t := &transport{routes: map[string]*route{}}
	t.settings.Store(initial)
	for _, endpoint := range initial.endpoints {
		t.routes[endpoint] = newRoute(t.reload)
	}
	return t
}

func (t *transport) closeIdleConnections() {
	for _, route := range t.routes {
		route.http.CloseIdleConnections()
	}
}

// reload reads the context file again, so that new credentials take effect without a restart. It never turns TLS on or off: it
// keeps the previous settings unless both the previous and the new ones have TLS. It also keeps them if the files are invalid, as
// they can be while somebody replaces them.
func (t *transport) reload() *settings {
	previous := t.settings.Load()
	if previous.tls == nil {
		return previous
	}
	current, err := readSettings(previous.path)
	if err != nil || current.tls == nil {
		return previous
	}
	t.settings.Store(current)
	return current
}

func (t *transport) post(ctx context.Context, endpoint, operation string, body []byte, timeout time.Duration) (*response, *Error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	settings, scheme := t.settings.Load(), "http://"
	if settings.tls != nil {
		scheme = "https://"
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, scheme+endpoint+"/v1/"+operation, bytes.NewReader(body))
	if err != nil {
		return nil, explain(endpoint, dialError{err})
	}
	request.Header.Set("Content-Type", "application/json")
	if settings.token != "" {
		request.Header.Set("Authorization", "Bearer "+settings.token)
	}
	sent := now()
	reply, err := t.routes[endpoint].http.RoundTrip(request)
	if err != nil {
		return nil, explain(endpoint, err)
	}
	defer reply.Body.Close()
	content, err := io.ReadAll(io.LimitReader(reply.Body, responseBytesMax))
	if err != nil {
		return nil, explain(endpoint, err)
	}
	if reply.StatusCode == http.StatusUnauthorized {
		t.reload()
		// A new client certificate only takes effect on a new connection.
		t.closeIdleConnections()
	}
	return decode(endpoint, reply.StatusCode, content, sent)
}

func decode(endpoint string, status int, content []byte, sent instant) (*response, *Error) {
	reply := &response{sent: sent, isQueued: status == http.StatusAccepted}
	if (status == http.StatusOK || reply.isQueued) && json.Unmarshal(content, reply) == nil {
		return reply, nil
	}
	failure := &Error{status: status, mayHaveArrived: status >= 500}
	if status >= 400 && json.Unmarshal(content, failure) == nil && failure.Name != "" {
		return nil, failure
	}
	failure = unreachable("%s sent status %d, but not the response of a Palisade node", endpoint, status)
	// A proxy may have passed the request on before it gave up.
	failure.mayHaveArrived = status >= 500
	return nil, failure
}

// explain turns a connection error into TLS_FAILED or UNAVAILABLE. It looks at the error's text, because most TLS errors have
// no exported type.
func explain(endpoint string, err error) *Error {
	switch text := err.Error(); {
	case strings.Contains(text, "does not look like a TLS handshake"):
		detail := endpoint + " runs without TLS, but the context has an authority"
		return &Error{Name: tlsFailed, Detail: detail, Advice: "Connect with endpoints only, or start the node with TLS."}
	case strings.Contains(text, `malformed HTTP response "\x15\x03`):
		detail := endpoint + " uses TLS, but this client has no context with an authority"
		return &Error{Name: tlsFailed, Detail: detail, Advice: "Set PALISADE_CONTEXT to a context of this cluster."}
	case strings.Contains(text, "tls: ") || strings.Contains(text, "x509: "):
		detail := fmt.Sprintf("the TLS handshake with %s failed: %v", endpoint, err)
		return &Error{Name: tlsFailed, Detail: detail, Advice: "Get a current context of this cluster."}
	}
	failure := unreachable("could not reach %s: %v", endpoint, err)
	failure.mayHaveArrived = !errors.As(err, &dialError{})
	return failure
}
