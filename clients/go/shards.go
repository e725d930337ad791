// This file shares a fixed number of shards evenly among the members of a group. docs/use/shards.md has the rules.
//
// The shards are the slots of the semaphore GROUP/shards. Each member also holds one slot of GROUP/members, and computes its own
// share from the live members there (roster.go). Below its share, it waits in the queue of the semaphore.

package palisade

import (
	"context"
	"errors"
	"fmt"
	"sort"
	"strconv"
	"sync"
	"time"
)

const (
	// membersMax is the capacity of GROUP/members. It is the same in all clients.
	membersMax = 1000
	shardsMax  = 10000
	// memberInterval is the time between two reads of the members. It is also the pause after a failure, and after work that has
	// ended early.
	memberInterval         = time.Second
	defaultHandoverTimeout = 30 * time.Second
	// A member with open requests or older work keeps a failed shard until failedHold after its grant. A request gets the lowest
	// free shard, so one bad shard could otherwise use up the requests of all members.
	failedHold = 3 * time.Second
)

// HandoverTimeout sets how long the work of [Client.OwnShards] may continue after its context has ended. After that, the member
// loses all its shards. The default is 30 s.
func HandoverTimeout(limit time.Duration) Option {
	return func(r *lockRequest) { r.handoverTimeout = limit }
}

// OwnShards joins a group whose members share count shards, and calls work in a goroutine for each shard of this member.
//
// shard.Slot() is the number of the shard, and each shard has its own tokens. The context of work ends when another member needs
// the shard, or when it is lost. The shard is released when work returns. After a loss, the member joins again once all its work
// has returned. The options are [LockDelay], [Metadata] and [HandoverTimeout].
//
// If work keeps returning by itself within 10 s for all shards of this member, while another member keeps its own, this member leaves
// the group for 30 s to 5 min.
//
// When ctx ends, OwnShards hands all shards over and returns nil. It fails if it can't join at first, or if the cluster refuses it.
func (c *Client) OwnShards(ctx context.Context, group string, count int, work func(ctx context.Context, shard *Lock), options ...Option) error {
	request := lockRequest{Lock: group + "/shards", Wait: true, handoverTimeout: defaultHandoverTimeout}
	for _, option := range options {
		option(&request)
	}
	if group == "" || count < 1 || count > shardsMax {
		return badArgument("a group needs a name and 1 to %d shards, but %q has %d", shardsMax, group, count)
	}
	if request.Capacity != nil || request.Mode != "" || request.HoldMaxMs != nil {
		return badArgument("shards can't have the options Capacity, Shared and HoldMax")
	}
	if err := request.requireOneLock(); err != nil {
		return err
	}
	request.Capacity = &count
	var lastRest rest
	for hasJoined := false; ; {
		// A member has its own session, so that giving it up costs no other lock of this client.
		m := &member{
			client: &Client{cluster: c.cluster, ttl: c.ttl, name: c.name, reads: c.reads}, group: group, request: request, work: work,
			changed: make(chan struct{}, 1),
		}
		err := m.run(ctx)
		if hasJoined = hasJoined || m.seat != nil; errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
			return nil
		} else if err != nil && (!hasJoined || isRefusal(err) || ctx.Err() != nil) {
			return err
		}
		if m.isFailing {
			lastRest = lastRest.next()
			lastRest.wait(ctx, c, group)
		}
		sleepWithin(ctx, memberInterval)
		if ctx.Err() != nil {
			return nil
		}
	}
}

// isRefusal reports whether another attempt would fail in the same way.
func isRefusal(err error) bool {
	var failure *Error
	return errors.As(err, &failure) && failure.Name != "LIMIT_REACHED" && !failure.Is(ErrLost) && !failure.Is(ErrHeld) &&
		(failure.isFinal() || failure.isDenial())
}

// A claim is one request for a shard, and then its work. The member's mutex guards it.
type claim struct {
	cancel context.CancelFunc
	// shard is nil while the request waits.
	shard *Lock
	// leavingSince is zero while the member wants the shard.
	leavingSince time.Time
	wasGranted   bool
	hasReturned  bool
}

// A member lives from one join until it leaves or loses its seat.
type member struct {
	client  *Client
	group   string
	request lockRequest
	work    func(context.Context, *Lock)
	// seat is the slot in GROUP/members.
	seat    *Lock
	changed chan struct{}

	mutex    sync.Mutex
	target   target
	failures failures
	// isFailing is set if the member gets no work done, and another one can take over.
	isFailing bool
	// claims has the oldest first.
	claims      []*claim
	pausedUntil time.Time
	// failure is why the member must leave, or nil.
	failure error
	// hasHung is set once the member has stopped waiting for the work of a shard.
	hasHung bool
}

func (m *member) run(ctx context.Context) (err error) {
	seat := lockRequest{Lock: m.group + "/members", LockDelayMs: m.request.LockDelayMs}
	m.seat, err = m.client.acquire(ctx, seat, []Option{Capacity(membersMax), Metadata(strconv.Itoa(*m.request.Capacity))})
	if errors.Is(err, ErrHeld) {
		return &Error{Name: "LIMIT_REACHED", Detail: fmt.Sprintf("the group %s has %d members already", m.group, membersMax)}
	} else if err != nil {
		return err
	}
	active, leave := context.WithCancel(m.seat.Context(ctx))
	defer leave()
	var background sync.WaitGroup
	background.Add(1)
	go func() {
		defer background.Done()
		m.readShares(active)
		// The others can begin to wait for the shards.
		_ = m.seat.Unlock()
	}()
	defer background.Wait()
	ticker := time.NewTicker(memberInterval / 4)
	defer ticker.Stop()
	for {
		m.mutex.Lock()
		if m.failure != nil || m.isFailing {
			leave()
		}
		m.balanceLocked(active)
		// Work that hangs keeps the member from joining again, but not from leaving.
		givesUp := m.hasHung && (ctx.Err() != nil || isRefusal(m.failure))
		isDone, failure := givesUp || active.Err() != nil && len(m.claims) == 0, m.failure
		m.mutex.Unlock()
		if isDone {
			return failure
		}
		select {
		case <-m.changed:
		case <-ticker.C:
		}
	}
}

// update changes the member, and makes it balance its shards.
func (m *member) update(change func()) {
	m.mutex.Lock()
	change()
	m.mutex.Unlock()
	select {
	case m.changed <- struct{}{}:
	default:
	}
}

func (m *member) readShares(active context.Context) {
	r := &roster{count: *m.request.Capacity, ownToken: m.seat.Token()}
	for active.Err() == nil {
		if err := m.look(active, r); isRefusal(err) {
			m.update(func() { m.failure = err })
		}
		sleepWithin(active, memberInterval)
	}
}

// look reads the group, and sets the target of this member.
func (m *member) look(active context.Context, r *roster) error {
	sent := time.Now()
	members, err := m.client.readLock(active, m.seat.Name())
	if err != nil {
		return err
	}
	seats, err := m.seatsOf(members)
	if err != nil {
		return err
	}
	r.update(seats, sent, time.Now())
	if r.own == nil {
		return nil
	}
	if r.mustProveLife() {
		m.renew(active)
	}
	owned, failingSince := m.takeStock()
	var shards *lockState
	if failingSince != 0 || r.needsShards(owned) {
		if shards, err = m.client.readLock(active, m.request.Lock); err != nil {
			return err
		}
	}
	m.update(func() {
		m.target = r.target(shards)
		m.isFailing = m.isFailing || failingSince != 0 && r.hasBetterMember(shards, failingSince)
	})
	return nil
}

// takeStock returns the number of shards of this member. It also returns the suspicion of its failures, once for each round.
func (m *member) takeStock() (owned int, failingSince int64) {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	for _, c := range m.claims {
		if c.shard != nil {
			owned++
		}
	}
	failingSince = m.failures.suspicion
	m.failures.suspicion = 0
	return owned, failingSince
}

func (m *member) renew(active context.Context) {
	limited, cancel := context.WithTimeout(active, memberInterval)
	defer cancel()
	// If this fails, the others wait for the next regular renewal.
	_, _ = m.client.callLimited(limited, "keep_alive", map[string]any{"key": m.seat.session.key})
}

// seatsOf returns the oldest seat first. Each member has its count as metadata, and that of the oldest one is right. The others
// ignore a member with a wrong count, so it costs them no shard.
func (m *member) seatsOf(members *lockState) (seats []heldSlot, _ error) {
	slots := members.Slots
	sort.Slice(slots, func(a, b int) bool { return slots[a].Held.Token < slots[b].Held.Token })
	count := *m.request.Capacity
	for _, slot := range slots {
		if len(slot.Held.Holders) == 0 {
			continue
		}
		if other, err := strconv.Atoi(slot.Held.Holders[0].Metadata); err != nil || other == count {
			seats = append(seats, slot.Held)
		} else if len(seats) == 0 {
			detail := fmt.Sprintf("the group %s has %d shards, but this member expects %d", m.group, other, count)
			return nil, &Error{Name: "CAPACITY_MISMATCH", Detail: detail, status: 409}
		}
	}
	return seats, nil
}

// balanceLocked ends the surplus claims, first those that still wait, and begins the missing ones.
func (m *member) balanceLocked(active context.Context) {
	if active.Err() != nil {
		m.target = target{}
	}
	kept := 0
	for _, waits := range []bool{false, true} {
		for _, c := range m.claims {
			switch {
			case waits != (c.shard == nil):
			case c.leavingSince.IsZero() && (waits && kept < m.target.wanted || !waits && kept < m.target.kept && c.shard.Err() == nil):
				kept++
			case c.leavingSince.IsZero():
				c.leavingSince = time.Now()
				c.cancel()
			case !waits && time.Since(c.leavingSince) > m.request.handoverTimeout && !m.hasHung:
				m.abandonLocked(c.shard)
			}
		}
	}
	for ; kept < m.target.wanted && time.Now().After(m.pausedUntil); kept++ {
		ctx, cancel := context.WithCancel(context.Background())
		c := &claim{cancel: cancel}
		m.claims = append(m.claims, c)
		go m.serve(ctx, c)
	}
}

// abandonLocked stops the renewals, because the work of a shard doesn't return. The lock-delay follows.
func (m *member) abandonLocked(shard *Lock) {
	detail := fmt.Sprintf("the work of shard %d didn't return within %v", shard.Slot(), m.request.handoverTimeout)
	failure := Error{Name: lockLost, Detail: detail, Advice: "Return when the context of the work ends."}
	if m.hasHung = true; m.failure == nil {
		m.failure = &failure
	}
	shard.session.mutex.Lock()
	defer shard.session.mutex.Unlock()
	shard.session.abandonLocked(failure)
}

// isWaiting reports whether this member has open requests.
func (m *member) isWaiting() bool {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	for _, c := range m.claims {
		if !c.wasGranted && c.leavingSince.IsZero() {
			return true
		}
	}
	return false
}

// hasOlderWork reports whether this member still works on a shard that it got before this one.
func (m *member) hasOlderWork(shard *Lock) bool {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	for _, c := range m.claims {
		if c.shard != nil && !c.hasReturned && c.shard.Token() < shard.Token() {
			return true
		}
	}
	return false
}

// oldestTokenLocked returns the lowest token among the shards of this member, or 0.
func (m *member) oldestTokenLocked() (oldest int64) {
	for _, c := range m.claims {
		if c.shard != nil && (oldest == 0 || c.shard.Token() < oldest) {
			oldest = c.shard.Token()
		}
	}
	return oldest
}

// serve waits for a shard, runs its work, and releases it.
func (m *member) serve(ctx context.Context, c *claim) {
	defer c.cancel()
	shard, err := m.client.acquire(ctx, m.request, nil)
	if err == nil {
		began := time.Now()
		m.update(func() {
			c.shard = shard
			c.wasGranted = true
			if shard.Token() > m.failures.newestGrant {
				m.failures.newestGrant = shard.Token()
			}
		})
		// After the loss of its session, a request waits on in a new one, in which this process is no member.
		if ctx.Err() == nil && m.seat.Err() == nil {
			m.work(shard.Context(ctx), shard)
		}
		m.update(func() { c.hasReturned = true })
		for ctx.Err() == nil && time.Since(began) < failedHold && (m.isWaiting() || m.hasOlderWork(shard)) {
			sleepWithin(ctx, memberInterval/4)
		}
		// A member that still waits for shards hasn't had its chance yet.
		wasStopped := m.isWaiting() || ctx.Err() != nil || m.seat.Err() != nil || shard.Err() != nil
		m.update(func() {
			c.shard = nil
			m.failures.note(shard.Token(), time.Since(began), wasStopped, m.oldestTokenLocked())
		})
		// If this fails, the client keeps trying, or the shard is lost anyway.
		_ = shard.Unlock()
	}
	m.update(func() {
		if c.leavingSince.IsZero() {
			m.pausedUntil = time.Now().Add(memberInterval)
		}
		if isRefusal(err) {
			m.failure = err
		}
		for index, other := range m.claims {
			if other == c {
				m.claims = append(m.claims[:index], m.claims[index+1:]...)
				break
			}
		}
	})
}
