// This file finds the holds of a context that apply to a wrapped pool.

package palisade

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"

	"palisade.example/palisade/internal/bridge"
)

// holdState is what the wrapped pools know about a hold. It must not point to a Lock, whose finalizer would then never run.
type holdState struct {
	// claims has a *poolClaim for each *binding without a constant hold.
	claims sync.Map
	// work is nil unless the hold belongs to [Client.Once].
	work *openWork
	// mark caches the result of markOf, which has to decode the sequencer.
	mark     markID
	findMark sync.Once
	// lateLoss is set if the answer to the release was the first sign of a loss.
	lateLoss atomic.Pointer[error]
}

// A markID identifies the high-water mark of a hold. The cluster is empty if it has no key.
type markID struct {
	cluster, lock string
	slot          int
}

func markOf(hold Hold) markID {
	state := hold.state()
	state.findMark.Do(func() {
		held := hold.facts()
		state.mark = markID{strings.TrimPrefix(claimsOf(held.Sequencer).Issuer, "palisade:"), held.Lock, held.Slot}
	})
	return state.mark
}

func (m markID) isBefore(other markID) bool {
	return m.lock < other.lock || m.lock == other.lock && m.slot < other.slot
}

func isSameHold(a, b Hold) bool {
	return a.state() == b.state() || isSameLock(a, b) && a.facts().Token == b.facts().Token && !isReleased(a)
}

func isSameLock(a, b Hold) bool { return markOf(a) == markOf(b) }

// endOf is like Hold.Err, but returns ErrUnlocked only after a clean release. A lost hold must keep failing the blocks inside its own.
func endOf(hold Hold) error {
	if loss := hold.state().lateLoss.Load(); loss != nil {
		return *loss
	}
	return hold.Err()
}

func isUnlocked(hold Hold) bool { return errors.Is(endOf(hold), ErrUnlocked) }

// isReleased reports whether a hold has ended in good order, or only waits for the commit of its job.
func isReleased(hold Hold) bool {
	err := endOf(hold)
	return errors.Is(err, ErrUnlocked) || err == nil && hold.state().work.isPending()
}

// A binding is one fence of one wrapped pool.
type binding struct {
	fence *Fence
	// constant and its claim are nil if all holds come from the context.
	constant Hold
	claim    *poolClaim
	// enclosing has a *poolClaim for each Hold around the constant one. If a long-lived hold stored these claims, it would
	// retain every pool that was bound inside its scope.
	enclosing sync.Map
}

func bindConstant(fence Fence, hold Hold) *binding {
	return &binding{fence: &fence, constant: hold, claim: newClaim()}
}

// holdOf returns the hold that the caller writes under, or nil outside a block. The block of another Fence object also counts if it
// has a lock of this fence. Otherwise a program that creates its fence twice would write without a token.
func (b *binding) holdOf(ctx context.Context) (fitting Hold) {
	if b.constant != nil {
		return b.constant
	}
	for _, each := range blocksOf(ctx) {
		switch {
		case each.fence.store != b.fence.store:
		case each.fence.isLike(b.fence):
			if fitting == nil || b.encloses(each) && !isSameLock(each.hold, fitting) {
				return each.hold
			}
			return fitting
		case fitting == nil && b.fence.accepts(markOf(each.hold).lock):
			fitting = each.hold
		}
	}
	return fitting
}

// holdsOf returns the result of holdOf, followed by all other holds that must be current. It returns nil outside a block.
func (b *binding) holdsOf(ctx context.Context) []Hold {
	own := b.holdOf(ctx)
	if own == nil {
		return nil
	}
	holds, blocks := []Hold{own}, blocksOf(ctx)
	if len(blocks) == 0 || len(blocks) == 1 && b.constant == nil {
		return holds
	}
	isSeen := map[markID]bool{markOf(own): true}
	for _, each := range blocks {
		if mark := markOf(each.hold); each.fence.store == b.fence.store && !isSeen[mark] {
			isSeen[mark] = true
			if b.encloses(each) {
				holds = append(holds, each.hold)
			}
		}
	}
	return holds
}

// encloses reports whether a block still counts for the blocks inside it. A hold that the fence would never accept doesn't protect
// this database.
func (b *binding) encloses(outer block) bool {
	f, mark := b.fence, markOf(outer.hold)
	isOwnCluster := f.Cluster == "" || mark.cluster == "" || mark.cluster == f.Cluster
	isOwnSlot := f.Capacity <= 0 || mark.slot < f.Capacity
	return isOwnCluster && isOwnSlot && f.accepts(mark.lock) && !isUnlocked(outer.hold)
}

func (b *binding) claimOf(hold Hold) *poolClaim {
	switch {
	case b.constant == nil:
		return loadClaim(&hold.state().claims, b)
	case b.constant.state() == hold.state():
		return b.claim
	}
	b.enclosing.Range(func(other, _ any) bool {
		if other.(Hold).Err() != nil {
			b.enclosing.Delete(other)
		}
		return true
	})
	return loadClaim(&b.enclosing, hold)
}

func loadClaim(claims *sync.Map, key any) *poolClaim {
	known, exists := claims.Load(key)
	if !exists {
		known, _ = claims.LoadOrStore(key, newClaim())
	}
	return known.(*poolClaim)
}

// A wrapping is what all connections of a wrapped pool share.
type wrapping struct {
	store    store
	bindings []*binding
	// spares is nil for WrapPgx, which may have only one connection.
	spares *spares
	// isInTests is set for a pool of pgx under a private cluster.
	isInTests bool
}

func (w wrapping) IsInBlock(ctx context.Context) bool {
	for _, b := range w.bindings {
		if b.holdOf(ctx) != nil {
			return true
		}
	}
	return false
}

func (w wrapping) NeedsGate(ctx context.Context) bool { return w.IsInBlock(ctx) || w.isInTests }

func (w wrapping) NewGate(link bridge.Link) bridge.Gate {
	if w.isInTests {
		listenInTests(w.store, link)
	}
	return &gate{wrapping: w, link: link}
}

// PoolForPgx serves the packages pgxv4 and pgxv5. Your program calls their Wrap instead.
func PoolForPgx(fences []*Fence, lender bridge.Lender) bridge.Pool {
	w := wrapping{store: postgres, spares: &spares{lender: lender}, isInTests: isTestRun()}
	for _, fence := range fences {
		w.bindings = append(w.bindings, &binding{fence: fence})
	}
	return w
}
