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
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

const (
	defaultTTL = 10 * time.Second
	// callTimeout limits the calls that don't wait in a queue. It leaves time for several elections of a Raft leader.
	callTimeout = 15 * time.Second
	// cleanupWait is how long a failed lock call waits for the unlock request that takes it out of the queue. Without this
	// wait, the program might exit on the error before that request is sent.
	cleanupWait = 500 * time.Millisecond
	// confirmWait is how long the cluster has, after the deadline of a wait, to confirm that the lock is busy.
	confirmWait = 2 * time.Second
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
	cluster *cluster
	ttl     time.Duration
	name    string
}

// Connect reads the context file and returns a client. The client opens its connections when it needs them.
func Connect(config Config) (*Client, error) {
	if config.TTL == 0 {
		config.TTL = defaultTTL
	}
	if config.TTL < 2*time.Second || config.TTL > 24*time.Hour {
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
	return &Client{cluster: newCluster(settings), ttl: config.TTL, name: config.ClientName}, nil
}

// CloseIdleConnections closes the connections that no call uses now. Locks stay held, and the client stays usable.
func (c *Client) CloseIdleConnections() { c.cluster.transport.closeIdleConnections() }

// A lockRequest is the body of /v1/lock. docs/use/http.md describes its fields.
type lockRequest struct {
	Key         string `json:"key"`
	Lock        string `json:"lock"`
	Client      string `json:"client"`
	TTLMs       int64  `json:"ttl_ms"`
	Wait        bool   `json:"wait,omitempty"`
	Poll        bool   `json:"poll,omitempty"`
	Capacity    *int   `json:"capacity,omitempty"`
	Mode        string `json:"mode,omitempty"`
	Metadata    string `json:"metadata,omitempty"`
	LockDelayMs *int64 `json:"lock_delay_ms,omitempty"`
}

// A keyRequest is the body of /v1/renew and /v1/unlock. The session key identifies the hold, because each hold has its own
// session.
type keyRequest struct {
	Key string `json:"key"`
}

// An Option changes the request of [Client.Lock] or [Client.TryLock].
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

// Lock waits for a lock, and then renews it until you call [Lock.Unlock]. Locks aren't reentrant.
//
// ctx limits only the wait. If it ends first, Lock leaves the queue and returns an error that wraps ctx.Err().
// But if the deadline passes and the cluster doesn't confirm that the lock is busy, the result is an [Error] that says why.
func (c *Client) Lock(ctx context.Context, name string, options ...Option) (*Lock, error) {
	return c.acquire(ctx, lockRequest{Lock: name, Wait: true, Poll: true}, options)
}

// TryLock is like [Client.Lock], but doesn't wait for other holders. If the lock isn't free, the error matches [ErrHeld].
func (c *Client) TryLock(ctx context.Context, name string, options ...Option) (*Lock, error) {
	return c.acquire(ctx, lockRequest{Lock: name}, options)
}

// acquire requests the lock with a new session key. If that session ends before the grant, it starts again with another key.
func (c *Client) acquire(ctx context.Context, request lockRequest, options []Option) (*Lock, error) {
	request.Client, request.TTLMs = c.name, c.ttl.Milliseconds()
	for _, option := range options {
		option(&request)
	}
	limits := limits{hedgeDelay: hedgeDelayMax, timeout: callTimeout}
	if request.Wait {
		limits.hedgeDelay, limits.timeout = lockHedgeDelay(c.ttl), 0
	}
	for ctx.Err() == nil {
		var key [16]byte
		if _, err := rand.Read(key[:]); err != nil {
			return nil, fmt.Errorf("palisade: could not create a session key: %w", err)
		}
		request.Key = hex.EncodeToString(key[:])
		grant, err := c.awaitGrant(ctx, request, &limits)
		if err == nil {
			return hold(c, request, grant), nil
		}
		if request.Wait && errors.Is(err, context.DeadlineExceeded) && !limits.outlastsOutages {
			err = c.confirmBusy(request.Lock, err)
		}
		c.abandon(request.Key)
		if !errors.Is(err, ErrLost) {
			return nil, err
		}
		// The session ended before the caller got the lock, so it's safe to start again.
	}
	return nil, ctx.Err()
}

// awaitGrant repeats the request until it is granted. Each repeat also renews the session.
func (c *Client) awaitGrant(ctx context.Context, request lockRequest, limits *limits) (*response, error) {
	for {
		reply, err := c.cluster.call(ctx, "lock", request, *limits)
		if err != nil {
			return nil, err
		}
		// A grant can arrive late, for example after this process was frozen. If at most a quarter of its lease is left, the
		// first renewal might not finish in time. Repeating the request then gets a fresh lease.
		if lease := reply.lease(); !reply.isQueued && lease.remaining(now()) > lease.safe/4 {
			return reply, nil
		}
		// The cluster has accepted the request, so from now on an outage doesn't end the wait.
		limits.outlastsOutages = true
	}
}

// confirmBusy returns timeout if the lock is busy, and otherwise why the cluster didn't grant it. Callers take a timeout to mean
// that another client does the work. A wait can end before the first response, which takes a third of the TTL.
func (c *Client) confirmBusy(name string, timeout error) error {
	limits := limits{hedgeDelay: confirmWait / 4, timeout: confirmWait}
	reply, err := c.cluster.call(context.Background(), "get_lock", map[string]string{"lock": name}, limits)
	if err != nil {
		return err
	}
	isBusy := len(reply.Lock.Queue) > 0
	for _, slot := range reply.Lock.Slots {
		isBusy = isBusy || len(slot.Held.Holders) > 0 || slot.LockDelay != nil
	}
	if isBusy {
		return timeout
	}
	return unreachable("%s is free, but no node answered the request before its deadline", name)
}

// release ends the session of a key, and with it the hold or the wait.
func (c *Client) release(key string) error {
	limits := limits{hedgeDelay: renewHedgeDelay(c.ttl), timeout: callTimeout}
	_, err := c.cluster.call(context.Background(), "unlock", keyRequest{key}, limits)
	return err
}

// abandon releases the session of a failed lock call, whose request may still be queued or even granted. It returns after at
// most cleanupWait, and the release then continues in the background.
func (c *Client) abandon(key string) {
	ctx, done := context.WithTimeout(context.Background(), cleanupWait)
	go func() {
		defer done()
		_ = c.release(key) // If this fails, the session expires.
	}()
	<-ctx.Done()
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
	limits := limits{hedgeDelay: renewHedgeDelay(c.ttl), timeout: callTimeout}
	reply, err := c.cluster.call(ctx, "get_lock", map[string]string{"lock": name}, limits)
	if err != nil {
		return nil, err
	}
	for _, slot := range reply.Lock.Slots {
		if len(slot.Held.Holders) > 0 {
			return &slot.Held.Holders[0], nil
		}
	}
	return nil, nil
}
