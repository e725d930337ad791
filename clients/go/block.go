// This file binds a hold to a context, and finds the hold that applies to a wrapped pool.

package palisade

import (
	"context"
	"errors"
	"sync"

	"palisade.example/palisade/internal/bridge"
)

type blockKey struct{}

type block struct {
	fence *Fence
	hold  Hold
	outer *block
}

// Attach returns a child of ctx whose statements carry the token of hold, in each pool that this fence wraps. So does each statement
// of a transaction that has begun or worked with this context. If you attach several holds to one fence, the last one counts.
func (f *Fence) Attach(ctx context.Context, hold Hold) context.Context {
	if hold == nil {
		panic("palisade: Attach needs a hold, but got nil")
	}
	return context.WithValue(ctx, blockKey{}, &block{f, hold, blockOf(ctx)})
}

func blockOf(ctx context.Context) *block {
	innermost, _ := ctx.Value(blockKey{}).(*block)
	return innermost
}

func outsideBlocks(ctx context.Context) context.Context {
	return context.WithValue(ctx, blockKey{}, (*block)(nil))
}

// holdState is what the wrapped pools know about a hold. It must not point to a Lock, whose finalizer would then never run.
type holdState struct {
	// claims has a *poolClaim for each *binding.
	claims sync.Map
	// work is nil unless the hold belongs to [Client.Once].
	work *openWork
}

func isSameHold(a, b Hold) bool {
	return a.state() == b.state() || isSameLock(a, b) && a.facts().Token == b.facts().Token && !isReleased(a)
}

func isSameLock(a, b Hold) bool {
	return a.facts().Lock == b.facts().Lock && a.facts().Slot == b.facts().Slot
}

// isReleased reports whether a hold has ended in good order, or only waits for the commit of its job.
func isReleased(hold Hold) bool {
	err := hold.Err()
	return errors.Is(err, ErrUnlocked) || err == nil && hold.state().work.isPending()
}

// A binding is one fence of one wrapped pool.
type binding struct {
	fence *Fence
	// constant and its claim are nil if the hold comes from the context.
	constant Hold
	claim    *poolClaim
}

func bindConstant(fence Fence, hold Hold) *binding { return &binding{&fence, hold, newClaim()} }

// holdOf returns nil outside a block. The block of another Fence object also counts if it has a lock of this fence. Otherwise a
// program that creates its fence twice would write without a token.
func (b *binding) holdOf(ctx context.Context) (fitting Hold) {
	if b.constant != nil {
		return b.constant
	}
	for each := blockOf(ctx); each != nil; each = each.outer {
		switch {
		case each.fence.store != b.fence.store:
		case each.fence.Resource == b.fence.Resource && areEqual(each.fence.patterns, b.fence.patterns):
			return each.hold
		case fitting == nil && b.fence.accepts(each.hold.facts().Lock):
			fitting = each.hold
		}
	}
	return fitting
}

func (b *binding) claimOf(hold Hold) *poolClaim {
	if b.claim != nil {
		return b.claim
	}
	known, exists := hold.state().claims.Load(b)
	if !exists {
		known, _ = hold.state().claims.LoadOrStore(b, newClaim())
	}
	return known.(*poolClaim)
}

// A wrapping is what all connections of a wrapped pool share.
type wrapping struct {
	store    store
	bindings []*binding
	spares   *spares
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
