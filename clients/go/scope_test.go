package palisade

import (
	"context"
	"fmt"
	"testing"
)

// A fakeHold can be released, unlike an inherited one.
type fakeHold struct {
	InheritedLock
	ended error
}

func (h *fakeHold) Err() error { return h.ended }

func newFakeHold(name string) *fakeHold {
	return &fakeHold{InheritedLock: InheritedLock{held: holdFacts{Lock: name}}}
}

func TestRetryLoopRetainsOnlyTheHoldsThatCount(t *testing.T) {
	for name, each := range map[string]struct {
		locks int
		end   error
	}{"one lost lock": {1, ErrLost}, "many released locks": {1000, ErrUnlocked}} {
		fence := PostgresFence("*")
		ctx := fence.Attach(context.Background(), newFakeHold("outer"))
		for round := 0; round < 1000; round++ {
			hold := newFakeHold(fmt.Sprint(round % each.locks))
			ctx = fence.Attach(ctx, hold)
			hold.ended = each.end
		}
		expect(t, "the holds after "+name, len(blocksOf(ctx)), 2)
		expect(t, "the parent is the first context", ctx.(*scope).Context == context.Background(), true)
	}
}

func TestBoundPoolForgetsTheEndedHoldsAroundIt(t *testing.T) {
	b := bindConstant(*PostgresFence("*"), newFakeHold("inner"))
	for round := 0; round < 10; round++ {
		hold := newFakeHold("outer")
		b.claimOf(hold)
		hold.ended = ErrUnlocked
	}
	count := 0
	b.enclosing.Range(func(_, _ any) bool {
		count++
		return true
	})
	expect(t, "the claims", count, 1)
}
