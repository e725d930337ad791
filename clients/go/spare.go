// This file borrows a second connection for a claim. The other connections of the pool may all be waiting for the caller's lock.

package palisade

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"palisade.example/palisade/internal/bridge"
)

const (
	spareWait = time.Second
	// After a wait in vain, a pool or pooler probably stays full for a while. Otherwise each holder would wait again.
	shortSpareWait = 20 * time.Millisecond
	fullPeriod     = 10 * time.Second
)

var errNoSpare = errors.New("no other connection is free")

type spares struct {
	lender bridge.Lender
	// areNeeded is set once a block has used a second connection beside the transaction around it. A claim in that transaction would
	// block it.
	areNeeded atomic.Bool
	// waitedInVain is nil until a whole wait has passed.
	waitedInVain atomic.Pointer[time.Time]
}

type spareLink struct {
	bridge.Link
	release func()
}

// borrow returns a connection on which a claim has begun. A pool may be full for only a moment, so borrow skips the wait only after
// one has been in vain, and only if canDoWithout returns true.
func (s *spares) borrow(ctx context.Context, kind store, canDoWithout func() bool) (_ spareLink, exists bool) {
	wait := s.nextWait()
	if wait == shortSpareWait && s.lender.IsFull() && canDoWithout() {
		return spareLink{}, false
	}
	waiting, cancel := context.WithTimeout(outsideBlocks(ctx), wait)
	defer cancel()
	defer s.noteWait(ctx, waiting, wait)
	offers := make(chan spareLink)
	// Some drivers ignore the context while they connect.
	go s.offer(waiting, kind, offers)
	select {
	case other, isOffered := <-offers:
		return other, isOffered
	case <-waiting.Done():
		return spareLink{}, false
	}
}

func (s *spares) nextWait() time.Duration {
	if last := s.waitedInVain.Load(); last != nil && time.Since(*last) < fullPeriod && !s.areNeeded.Load() {
		return shortSpareWait
	}
	return spareWait
}

func (s *spares) noteWait(ctx, waiting context.Context, wait time.Duration) {
	if wait == spareWait && waiting.Err() != nil && ctx.Err() == nil {
		now := time.Now()
		s.waitedInVain.Store(&now)
	}
}

func (s *spares) offer(ctx context.Context, kind store, offers chan<- spareLink) {
	defer close(offers)
	link, release, err := s.lender.Lend(ctx)
	if err != nil {
		return
	}
	// PgBouncer accepts a client although all its connections to the server are taken. Only a transaction gets one.
	if kind.beginClaim(ctx, link) == nil {
		select {
		case offers <- spareLink{link, release}:
			return
		case <-ctx.Done():
		}
	}
	rollBack(link)
	release()
}
