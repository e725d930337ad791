// This file reports the holders of locks. All observers of a client share one long poll, which runs while there are any.
// docs/internals/batches.md has the rules.

package palisade

import (
	"context"
	"fmt"
	"sync"
	"time"
	"unicode/utf8"
)

// observeRetryPause keeps a node that refuses only the calls that wait, or that lags behind, from causing a busy loop.
const observeRetryPause = 250 * time.Millisecond

// observedLocksMax is the cluster's limit for one call.
const observedLocksMax = 1000

// Observe calls report with the holder of a lock, first with the current one and then after each change. The holder is nil while
// there is none. As with [Client.Holder], use it to find a leader, and never to permit a write.
//
// report runs in the calling goroutine. If it is slow, it skips to the latest holder, and it never goes back to an older token.
// Observe lasts through any outage. It returns ctx.Err() when ctx ends, or an [Error] if the cluster refuses it.
func (c *Client) Observe(ctx context.Context, name string, report func(*Holder)) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if !utf8.ValidString(name) {
		return badArgument("the name %q isn't UTF-8", name)
	}
	if report == nil {
		return badArgument("Observe needs a function to which it can report")
	}
	o, err := c.observers.add(name)
	if err != nil {
		return err
	}
	defer c.observers.remove(o)
	var last *Holder
	for isFirst := true; ; isFirst = false {
		holder, err := o.next(ctx)
		if err != nil {
			return err
		}
		if isFirst || !isSameHolder(holder, last) {
			last = holder
			report(copyOf(holder))
		}
	}
}

func isSameHolder(a, b *Holder) bool { return a == b || a != nil && b != nil && *a == *b }

func copyOf[T any](value *T) *T {
	if value == nil {
		return nil
	}
	copied := *value
	return &copied
}

// An observer is one call of Observe.
type observer struct {
	name string
	// latest has the newest holder that the caller hasn't taken yet.
	latest chan *Holder
	failed chan error
	// version is that of the last result, or empty before the first. The mutex of the poll guards it.
	version string
}

func (o *observer) next(ctx context.Context) (*Holder, error) {
	select {
	case holder := <-o.latest:
		return holder, ctx.Err()
	case err := <-o.failed:
		return nil, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// offer replaces a holder that the caller hasn't taken. It never blocks, because there is only one sender.
func (o *observer) offer(holder *Holder) {
	select {
	case <-o.latest:
	default:
	}
	o.latest <- holder
}

// A holderChange is one element of the list changed in a response.
type holderChange struct {
	Lock, Version string
	Holder        *Holder
}

type observerPoll struct {
	cluster *cluster
	ttl     time.Duration

	mutex     sync.Mutex
	observers map[*observer]bool
	isRunning bool
	// call is the latest call, or nil.
	call *observeCall
}

// An observeCall is one call of observe_holders.
type observeCall struct {
	// byLock has the observers at the start of the call. For later ones, its response could be out of date.
	byLock map[string][]*observer
	locks  []observedLock
	// waits is set if all locks have a version. Otherwise a node answers at once.
	waits   bool
	ctx     context.Context
	abandon context.CancelFunc
}

type observedLock struct {
	Lock    string `json:"lock"`
	Version string `json:"version,omitempty"`
}

func (p *observerPoll) add(name string) (*observer, error) {
	o := &observer{name: name, latest: make(chan *Holder, 1), failed: make(chan error, 1)}
	p.mutex.Lock()
	defer p.mutex.Unlock()
	if !p.hasRoomLocked(name) {
		detail := fmt.Sprintf("cannot observe %s, because this client already observes %d locks", name, observedLocksMax)
		return nil, &Error{Name: "LIMIT_REACHED", Detail: detail, Advice: "Stop other observers, or use a second client."}
	}
	p.observers[o] = true
	if !p.isRunning {
		p.isRunning = true
		go p.run()
	}
	// A call that doesn't wait may finish. If each new observer abandoned it, a steady stream of them would starve all others.
	if p.call != nil && p.call.waits {
		p.call.abandon()
	}
	return o, nil
}

func (p *observerPoll) hasRoomLocked(name string) bool {
	if len(p.observers) < observedLocksMax {
		return true
	}
	names := map[string]bool{name: true}
	for o := range p.observers {
		names[o.name] = true
	}
	return len(names) <= observedLocksMax
}

func (p *observerPoll) remove(o *observer) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	delete(p.observers, o)
	if len(p.observers) == 0 && p.call != nil {
		p.call.abandon()
	}
}

// run makes one call after the other, until no observer is left.
//
// A call that waits ends at its first failure, and the next one reads all holders anew. A healthy node answers that one at once, so
// the client can tell an outage from a lock without changes, and doesn't keep long polls open at several nodes.
func (p *observerPoll) run() {
	var after int64
	for isCurrent := true; ; {
		call := p.nextCall(isCurrent)
		if call == nil {
			return
		}
		reply, failure := p.send(call, after)
		isAbandoned := call.ctx.Err() != nil
		isCurrent = failure == nil || isAbandoned
		switch {
		case failure == nil && reply.Index >= after:
			after = reply.Index
			p.apply(call, reply)
		case isAbandoned:
		case failure == nil, call.waits && failure.status != 0:
			time.Sleep(observeRetryPause)
		case !call.waits:
			p.fail(call, failure)
		}
		call.abandon()
	}
}

// nextCall returns nil if no observer is left. Unless isCurrent is set, the call sends no versions.
func (p *observerPoll) nextCall(isCurrent bool) *observeCall {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	if len(p.observers) == 0 {
		p.isRunning = false
		p.call = nil
		return nil
	}
	call := &observeCall{byLock: map[string][]*observer{}, waits: true}
	call.ctx, call.abandon = context.WithCancel(context.Background())
	for o := range p.observers {
		call.byLock[o.name] = append(call.byLock[o.name], o)
	}
	for name, observers := range call.byLock {
		lock := observedLock{Lock: name}
		if isCurrent {
			lock.Version = commonVersion(observers)
		}
		call.locks = append(call.locks, lock)
		call.waits = call.waits && lock.Version != ""
	}
	p.call = call
	return call
}

// commonVersion returns "" if one of the observers is new.
func commonVersion(observers []*observer) string {
	for _, o := range observers {
		if o.version == "" {
			return ""
		}
	}
	return observers[0].version
}

func (p *observerPoll) send(call *observeCall, after int64) (*response, *Error) {
	ctx, cancel := context.WithCancel(call.ctx)
	defer cancel()
	limits := limits{hedgeDelay: renewHedgeDelay(p.ttl), outlastsOutages: true, isPoll: true, waiter: p.describeWaiter}
	if call.waits {
		// The timeout ends the call before it would hedge.
		limits.timeout = pollHedgeDelay(p.ttl)
		limits.hedgeDelay = 2 * limits.timeout
		limits.waitsAtNode = true
		limits.onFailure = func(*Error) { cancel() }
	}
	body := toJSON(map[string]any{"locks": call.locks, "after": after, "wait_ms": pollWait(p.ttl).Milliseconds()})
	return p.cluster.call(ctx, "observe_holders", body, limits)
}

func (p *observerPoll) describeWaiter() string {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	for o := range p.observers {
		return "the observer of " + o.name
	}
	return ""
}

func (p *observerPoll) apply(call *observeCall, reply *response) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	for _, change := range reply.Changed {
		for _, o := range call.byLock[change.Lock] {
			o.version = change.Version
			o.offer(change.Holder)
		}
	}
	for _, failed := range reply.Failed {
		failed.status = failed.Status
		for _, o := range call.byLock[failed.Lock] {
			p.endLocked(o, failed.Error)
		}
	}
}

// fail blames the observers that have no result yet, because the call has worked without them. If there are none, it ends all.
func (p *observerPoll) fail(call *observeCall, failure *Error) {
	p.mutex.Lock()
	defer p.mutex.Unlock()
	var all, blamed []*observer
	for _, observers := range call.byLock {
		for _, o := range observers {
			if all = append(all, o); o.version == "" {
				blamed = append(blamed, o)
			}
		}
	}
	if len(blamed) == 0 {
		blamed = all
	}
	for _, o := range blamed {
		p.endLocked(o, *failure)
	}
}

func (p *observerPoll) endLocked(o *observer, reason Error) {
	if p.observers[o] {
		delete(p.observers, o)
		o.failed <- &reason
	}
}
