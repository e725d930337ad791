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

// tokenBaseHeader identifies the cluster, in requests and in responses.
const tokenBaseHeader = "Palisade-Token-Base"

// reportOperation has a response without any field that the client reads.
const reportOperation = "report_rejections"

// A response has the fields that the client reads from the responses of all operations.
type response struct {
	Index           int64
	Granted, Queued []grant
	AlsoGranted     []int64 `json:"also_granted"`
	AfterRelease    []int64 `json:"after_release"`
	Failed          []requestFailure
	Changed         []holderChange
	Active          *struct{ Numbers []int64 }
	SafeMs          int64 `json:"safe_ms"`
	RenewMs         int64 `json:"renew_ms"`
	Addresses       *addresses
	Lock            *lockState
	Result          *CheckResult
	Results         []CheckResult
	Revision        *int64
	ClusterID       string `json:"cluster_id"`
	// sent is when the client sent the request. The lease counts from then.
	sent instant
	// raw is only set for Kubernetes' API.
	raw rawResponse
}

// A requestFailure has the number of a request in a batch, or the name of an observed lock.
type requestFailure struct {
	Number int64
	Lock   string
	Status int
	Error
}

type lockState struct {
	Token int64
	Slots []struct {
		Slot       int
		Checkpoint string
		Held       heldSlot
	}
	Queue []struct{ Session int64 }
}

// A heldSlot has no holders if the slot isn't held.
type heldSlot struct {
	Token            int64
	LeaseRemainingMs int64 `json:"lease_remaining_ms"`
	Holders          []struct {
		Holder
		Session int64
	}
}

// A grant says that an acquisition held its lock at a log index. In the list Queued, it says that it waited then.
type grant struct {
	Number, Index, Token int64
	Slot                 int
	Sequencer            string
	isAfterRelease       bool
}

// markReleases relies on both lists having the same order. It marks only the first grant of a multi-lock request.
func (r *response) markReleases() {
	rest := r.AfterRelease
	for index := range r.Granted {
		if len(rest) > 0 && rest[0] == r.Granted[index].Number {
			r.Granted[index].isAfterRelease = true
			rest = rest[1:]
		}
	}
}

func (r *response) isFromNode() bool {
	hasChecked := r.Result != nil && r.Result.Message != "" || len(r.Results) > 0 && r.Results[0].Message != ""
	return r.Granted != nil || r.Changed != nil || r.Lock != nil || r.Revision != nil || r.ClusterID != "" || hasChecked
}

func (r *response) lease() lease {
	return lease{r.sent, time.Duration(r.SafeMs) * time.Millisecond, time.Duration(r.RenewMs) * time.Millisecond}
}

// A transport sends one request to one node. It uses neither proxies nor redirects, so only the nodes see the access token.
// It uses HTTP/1.1, where canceling a request closes its connection. So a stuck connection is never reused.
type transport struct {
	members  *members
	settings atomic.Pointer[settings]
	// tokenBase holds the header of the last successful response, as a string.
	tokenBase atomic.Value
}

func newTransport(initial *settings) *transport {
	t := &transport{}
	t.settings.Store(initial)
	t.members = newMembers(initial.endpoints, t)
	return t
}

func (t *transport) identity() (hasTLS bool, tokenBase string) {
	tokenBase, _ = t.tokenBase.Load().(string)
	return t.settings.Load().tls != nil, tokenBase
}

// reload reads the context file again, so that new credentials take effect without a restart. It never turns TLS on or off: it
// keeps the previous settings unless both the previous and the new ones have TLS. It also keeps them if the files are invalid, as
// they can be while somebody replaces them.
func (t *transport) reload() *settings {
	previous := t.settings.Load()
	if previous.tls == nil || previous.isUnchanged() {
		return previous
	}
	current, err := readSettings(previous.path)
	if err != nil || current.tls == nil {
		return previous
	}
	t.settings.Store(current)
	return current
}

func (t *transport) post(ctx context.Context, to *route, operation string, body []byte, limits limits) (*response, *Error) {
	header := http.Header{"Content-Type": {"application/json"}}
	reply, failure := t.exchange(ctx, to, message{http.MethodPost, "/v1/" + operation, header, body}, limits)
	if failure != nil {
		return nil, failure
	}
	if operation == reportOperation && reply.StatusCode == http.StatusOK {
		return &response{}, nil
	}
	decoded, failure := decode(to.endpoint, reply.StatusCode, reply.content, reply.sent)
	if failure != nil {
		failure.isFromCluster = reply.Header.Get(tokenBaseHeader) != ""
	}
	return decoded, failure
}

// A message is an HTTP request that can go to any node. Each copy needs its own header.
type message struct {
	method, path string
	header       http.Header
	body         []byte
}

// A rawResponse has been read to its end.
type rawResponse struct {
	*http.Response
	content []byte
	sent    instant
}

// exchange adds the credentials to a message, and sends it.
func (t *transport) exchange(ctx context.Context, to *route, m message, limits limits) (rawResponse, *Error) {
	ctx, cancel := context.WithTimeout(ctx, limits.hedgeDelay+callTimeout)
	defer cancel()
	endpoint, settings, scheme := to.endpoint, t.settings.Load(), "http://"
	if settings.tls != nil {
		scheme = "https://"
	}
	request, err := http.NewRequestWithContext(to.nameCluster(ctx, m.header), m.method, scheme+endpoint+m.path, bytes.NewReader(m.body))
	if err != nil {
		return rawResponse{}, explain(endpoint, dialError{err})
	}
	if request.Header = m.header; settings.token != "" {
		request.Header.Set("Authorization", "Bearer "+settings.token)
	}
	sent := now()
	reply, err := to.pool(limits.isPoll).RoundTrip(request)
	if err != nil {
		return rawResponse{}, explain(endpoint, err)
	}
	defer reply.Body.Close()
	var content bytes.Buffer
	if reply.ContentLength > 0 && reply.ContentLength < responseBytesMax {
		content.Grow(int(reply.ContentLength) + bytes.MinRead)
	}
	if _, err := content.ReadFrom(io.LimitReader(reply.Body, responseBytesMax)); err != nil {
		return rawResponse{}, explain(endpoint, err)
	}
	if tokenBase := reply.Header.Get(tokenBaseHeader); reply.StatusCode == http.StatusOK && tokenBase != "" && tokenBase != "0" {
		t.tokenBase.Store(tokenBase)
	}
	if reply.StatusCode == http.StatusServiceUnavailable && reply.Header.Get(tokenBaseHeader) == "" && to.name != nil {
		to.name.noteRefusal()
	}
	if reply.StatusCode == http.StatusUnauthorized {
		t.reload()
		// A new client certificate only takes effect on a new connection.
		t.members.closeIdleConnections()
	}
	return rawResponse{reply, content.Bytes(), sent}, nil
}

func decode(endpoint string, status int, content []byte, sent instant) (*response, *Error) {
	reply := &response{sent: sent}
	if status == http.StatusOK && unmarshalResponse(content, reply) == nil && reply.isFromNode() {
		reply.markReleases()
		return reply, nil
	}
	failure := &Error{status: status, mayHaveArrived: status >= 500}
	if status >= 400 && json.Unmarshal(content, failure) == nil && failure.Name != "" {
		return nil, failure
	}
	if status == http.StatusRequestEntityTooLarge {
		detail := "a proxy at " + endpoint + " refused the request as too large"
		return nil, &Error{Name: "TOO_LARGE", Detail: detail, Advice: "Raise the limit of the proxy.", status: status}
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
		detail := endpoint + " runs without TLS, but the context has a CA certificate"
		return &Error{Name: tlsFailed, Detail: detail, Advice: "Connect with endpoints only, or start the node with TLS."}
	case strings.Contains(text, `malformed HTTP response "\x15\x03`):
		detail := endpoint + " uses TLS, but this client has no context with a CA certificate"
		return &Error{Name: tlsFailed, Detail: detail, Advice: "Set PALISADE_CONTEXT to a context of this cluster."}
	case strings.Contains(text, "tls: ") || strings.Contains(text, "x509: "):
		detail := fmt.Sprintf("the TLS handshake with %s failed: %v", endpoint, err)
		return &Error{Name: tlsFailed, Detail: detail, Advice: "Get a current context of this cluster, with client ports instead of peer ports."}
	}
	failure := unreachable("could not reach %s: %v", endpoint, err)
	failure.mayHaveArrived = !errors.As(err, &dialError{})
	return failure
}
