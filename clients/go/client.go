// Package palisade acquires distributed locks with fencing tokens.
//
//	lock, err := client.Lock(ctx, "orders/shard-7")
//	if err != nil {
//		return err
//	}
//	defer lock.Unlock()
//	return save(lock.Context(ctx), report, lock.Token())
//
// Start with [Connect]. Send [Lock.Token] with every write, so that your storage can reject the writes of earlier holders.
package palisade

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"
)

const (
	defaultTTL     = 10 * time.Second
	ttlMin, ttlMax = 2 * time.Second, 24 * time.Hour
	// callTimeout limits the calls that don't wait in a queue. It leaves time for several elections of a Raft leader.
	callTimeout = 15 * time.Second
	// cleanupWait is how long a failed lock call waits for the request that takes it out of the queue. Without this
	// wait, the program might exit on the error before that request is sent.
	cleanupWait = 500 * time.Millisecond
	// confirmWait is how long the cluster has, after the deadline of a wait, to confirm that the lock is busy.
	confirmWait = 2 * time.Second
	// readsMax limits the calls of Holder and Once that are under way, and with them the connections.
	readsMax = 2
)

// Config has the settings of a client. The zero value finds the cluster in the same way as the palisade program.
type Config struct {
	// Context is the name or the path of a context file, which has the endpoints, the authority and the access token.
	// The default is PALISADE_CONTEXT, then PALISADE_ENDPOINTS, then the selected context, then 127.0.0.1:7170.
	Context string
	// Endpoints are the nodes, as host:port. They replace those of Context or PALISADE_CONTEXT.
	// Without Context and PALISADE_CONTEXT, the client connects to these endpoints without TLS.
	Endpoints []string
	// TTL is how long the cluster keeps a lock without a renewal: between 2 s and 24 h. The default is 10 s.
	TTL time.Duration
	// ClientName tells others who holds a lock. The default is PROGRAM@HOST:PID.
	ClientName string
}

// A Client acquires locks in one cluster. It is safe for concurrent use, so a program needs only one.
type Client struct {
	cluster   *cluster
	ttl       time.Duration
	name      string
	reads     chan struct{}
	checks    *checkQueue
	observers *observerPoll
	// endpoints are those at the start. They show whether two clients have the same cluster.
	endpoints []string

	mutex sync.Mutex
	// session is the latest session, or nil.
	session *session
}

// Connect reads the context file and returns a client. The client opens its connections when it needs them.
func Connect(config Config) (*Client, error) {
	if config.TTL == 0 {
		config.TTL = defaultTTL
	}
	if config.TTL < ttlMin || config.TTL > ttlMax {
		return nil, badArgument("the TTL must be between 2 s and 24 h, but is %v", config.TTL)
	}
	if config.ClientName == "" {
		host, _ := os.Hostname()
		config.ClientName = fmt.Sprintf("%.15s@%.50s:%d", filepath.Base(os.Args[0]), host, os.Getpid())
	}
	settings, err := findSettings(config)
	if err != nil {
		return nil, err
	}
	cluster := newCluster(settings)
	return &Client{
		cluster: cluster, ttl: config.TTL, name: config.ClientName, reads: make(chan struct{}, readsMax),
		checks: newCheckQueue(cluster, config.TTL), endpoints: settings.endpoints,
		observers: &observerPoll{cluster: cluster, ttl: config.TTL, observers: map[*observer]bool{}},
	}, nil
}

// CloseIdleConnections closes the connections that no call uses now. Locks stay held, and the client stays usable.
func (c *Client) CloseIdleConnections() { c.cluster.transport.members.closeIdleConnections() }

// A lockRequest is one acquire request of a batch. docs/use/http.md describes its fields.
type lockRequest struct {
	Lock        string `json:"lock"`
	Wait        bool   `json:"wait,omitempty"`
	Capacity    *int   `json:"capacity,omitempty"`
	Mode        string `json:"mode,omitempty"`
	Metadata    string `json:"metadata,omitempty"`
	LockDelayMs *int64 `json:"lock_delay_ms,omitempty"`
	HoldMaxMs   *int64 `json:"hold_max_ms,omitempty"`
	// Locks replaces Lock in a multi-lock request, and is otherwise nil.
	Locks []requestedLock `json:"locks,omitempty"`
	// sharedNames has the names from SharedLocks.
	sharedNames []string
	// handoverTimeout is only for OwnShards, and isn't sent.
	handoverTimeout time.Duration
	// isPatient is set by Once. A scheduler doesn't repeat a tick, so a job with a timeout waits through an outage.
	isPatient bool
	isJob     bool
}

// An Option changes the request of [Client.Lock], [Client.TryLock], [Client.LockAll], [Client.Once] or [Client.OwnShards].
type Option func(*lockRequest)

// Capacity makes the lock a semaphore with this number of slots. All its users must give the same number.
func Capacity(slots int) Option { return func(r *lockRequest) { r.Capacity = &slots } }

// Shared allows other shared holders at the same time, but no exclusive one.
func Shared() Option { return func(r *lockRequest) { r.Mode = "shared" } }

// Metadata sets up to 4 KiB of text that others can read with [Client.Holder], such as the holder's address.
func Metadata(text string) Option { return func(r *lockRequest) { r.Metadata = text } }

// LockDelay sets how long nobody can acquire the lock if its holder disappears. The default is the cluster's setting.
func LockDelay(delay time.Duration) Option {
	milliseconds := delay.Milliseconds()
	return func(r *lockRequest) { r.LockDelayMs = &milliseconds }
}

// Lock waits for a lock, and then renews it until you call [Lock.Unlock]. Locks aren't reentrant, so the client logs a
// warning if a goroutine waits for its own lock for 1 s. It also logs one if the cluster is silent for 3 s.
//
// ctx limits only the wait. If it ends first, Lock leaves the queue and returns an error that wraps ctx.Err().
// But if the cluster hasn't responded by the deadline, it gets 2 s more. If it stays silent, the result is an [Error] that says why.
func (c *Client) Lock(ctx context.Context, name string, options ...Option) (*Lock, error) {
	return c.acquire(ctx, lockRequest{Lock: name, Wait: true}, options)
}

// TryLock is like [Client.Lock], but doesn't wait for other holders. If the lock isn't free, the error matches [ErrHeld].
func (c *Client) TryLock(ctx context.Context, name string, options ...Option) (*Lock, error) {
	return c.acquire(ctx, lockRequest{Lock: name}, options)
}

// acquire requests one lock.
func (c *Client) acquire(ctx context.Context, request lockRequest, options []Option) (*Lock, error) {
	for _, option := range options {
		option(&request)
	}
	if err := request.requireOneLock(); err != nil {
		return nil, err
	}
	h, err := c.awaitHandle(ctx, request)
	if err != nil {
		return nil, err
	}
	return &Lock{handle: h}, nil
}

// awaitHandle sends a request, and waits for its grant. If the request or its session ends before that, it starts again.
func (c *Client) awaitHandle(ctx context.Context, request lockRequest) (*handle, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if run := c.ownPendingRun(&request); run != nil && request.Wait {
		return nil, run.stillPending()
	}
	holdMax, err := request.holdMax()
	if err != nil {
		return nil, err
	}
	limit := limitOfCall(ctx, request)
	for isRepeated := false; ; isRepeated = true {
		a := &acquisition{
			name: request.describe(), parts: request.newParts(), isSet: request.Locks != nil, request: request.encode(),
			waits: request.Wait, holdMax: holdMax, isPatient: isRepeated || request.isPatient, isJob: request.isJob,
			slots: request.slots(), caller: identifyCaller(), decided: make(chan error, 1), released: make(chan error, 1),
		}
		s, err := c.add(a)
		if err != nil {
			return nil, err
		}
		if err = awaitDecision(ctx, s, a, limit); err == nil {
			return newHandle(s, a), nil
		}
		if !errors.Is(err, ErrLost) {
			awaitCleanup(a, limit)
			return nil, err
		}
	}
}

// includes reports whether the request asks for this lock.
func (r *lockRequest) includes(name string) bool {
	for _, each := range r.Locks {
		if each.Lock == name {
			return true
		}
	}
	return r.Lock == name
}

func (r *lockRequest) slots() int {
	if r.Capacity == nil || *r.Capacity < 1 {
		return 1
	}
	return *r.Capacity
}

// limitOfCall returns when a call must end, even if no node has responded. It is zero if the call has no limit.
func limitOfCall(ctx context.Context, request lockRequest) (limit time.Time) {
	if !request.Wait {
		limit = time.Now().Add(callTimeout)
	}
	if deadline, ok := ctx.Deadline(); ok && (limit.IsZero() || deadline.Add(confirmWait).Before(limit)) {
		limit = deadline.Add(confirmWait)
	}
	return limit
}

func awaitCleanup(a *acquisition, limit time.Time) {
	wait := cleanupWait
	if !limit.IsZero() {
		wait = shorter(wait, time.Until(limit))
	}
	select {
	case <-a.released:
	case <-time.After(wait):
	}
}

// add sends an acquisition in the client's session, and begins a new session if necessary.
func (c *Client) add(a *acquisition) (_ *session, err error) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	for ok, wasBusy := false, false; err == nil; c.session, err = newSession(c, wasBusy) {
		if c.session != nil {
			if ok, wasBusy = c.session.add(a); ok {
				return c.session, nil
			}
		}
	}
	return nil, err
}

// awaitDecision returns nil if the acquisition has its lock.
func awaitDecision(ctx context.Context, s *session, a *acquisition, limit time.Time) error {
	var unanswered <-chan time.Time
	if !limit.IsZero() {
		timer := time.NewTimer(time.Until(limit))
		defer timer.Stop()
		unanswered = timer.C
	}
	selfWait := time.NewTimer(selfWaitWarning)
	defer selfWait.Stop()
	for done := ctx.Done(); ; {
		select {
		case <-selfWait.C:
			if isQueued := s.warnOfSelfWait(a); !isQueued {
				selfWait.Reset(selfWaitWarning)
			}
		case err := <-a.decided:
			return err
		case <-unanswered:
			s.withdraw(a, nil)
		case <-done:
			// Callers take a timeout to mean that another client does the work, so the cluster must have said that.
			if done = nil; ctx.Err() != context.DeadlineExceeded {
				s.withdraw(a, ctx.Err())
			} else {
				s.timeOut(a, ctx.Err())
				// A context can report a timeout without a deadline, or before it.
				unanswered = earliest(limit, time.Now().Add(confirmWait))
			}
		}
	}
}

// earliest returns a channel that fires at the earlier time. limit can be zero.
func earliest(limit, other time.Time) <-chan time.Time {
	if limit.IsZero() || other.Before(limit) {
		limit = other
	}
	return time.After(time.Until(limit))
}

// toJSON encodes a value that consists of strings and numbers, which can't fail.
func toJSON(value any) []byte {
	encoded, _ := json.Marshal(value)
	return encoded
}

// A Holder describes the client that holds a lock.
type Holder struct {
	Token    int64  `json:"token"`
	Client   string `json:"client"`
	Metadata string `json:"metadata"`
}

// Holder returns the holder of a lock, or nil if there is none. If there are several, it returns the first one.
// The holder can change at any moment, so use the result to find a leader, and never to permit a write.
func (c *Client) Holder(ctx context.Context, name string) (*Holder, error) {
	holders, err := c.holders(ctx, name)
	if len(holders) == 0 {
		return nil, err
	}
	return &holders[0], nil
}

func (c *Client) holders(ctx context.Context, name string) (holders []Holder, _ error) {
	state, err := c.readLock(ctx, name)
	if err != nil {
		return nil, err
	}
	for _, slot := range state.Slots {
		for _, each := range slot.Held.Holders {
			holders = append(holders, each.Holder)
		}
	}
	return holders, nil
}

func (c *Client) readLock(ctx context.Context, name string) (*lockState, error) {
	reply, err := c.callLimited(ctx, "get_lock", map[string]any{"lock": name})
	if err != nil {
		return nil, err
	}
	if reply.Lock == nil {
		return nil, unreachable("the response doesn't describe %s", name)
	}
	return reply.Lock, nil
}

// callLimited makes a call outside the batches. Only readsMax of these are under way at a time.
func (c *Client) callLimited(ctx context.Context, operation string, fields map[string]any) (*response, error) {
	limited, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	select {
	case c.reads <- struct{}{}:
		defer func() { <-c.reads }()
	case <-limited.Done():
	}
	limits := limits{hedgeDelay: renewHedgeDelay(c.ttl), timeout: callTimeout}
	reply, failure := c.cluster.call(limited, operation, toJSON(fields), limits)
	if failure != nil && ctx.Err() != nil {
		return nil, fmt.Errorf("palisade: %w, after %s", ctx.Err(), failure.describe())
	} else if failure != nil {
		return nil, failure
	}
	return reply, nil
}
