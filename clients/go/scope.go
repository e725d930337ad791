// This file keeps the holds of nested fenced scopes in a context. block.go selects those that apply to a wrapped pool.

package palisade

import "context"

type scopeKey struct{}

// A block is one call of Attach.
type block struct {
	fence *Fence
	hold  Hold
}

// A scope lists all blocks that still count, innermost first, so that it needs no enclosing scope.
type scope struct {
	context.Context
	blocks []block
}

func (s *scope) Value(key any) any {
	if key == (scopeKey{}) {
		return s
	}
	return s.Context.Value(key)
}

// Attach returns a child of ctx whose statements carry the token of hold, in each pool that this fence wraps. So does each statement
// of a transaction that has begun or worked with this context.
//
// If ctx already has holds that the fence covers, they are checked too, so a statement fails once any of them is lost. An enclosing
// hold stops counting when you release it cleanly, or when you attach a newer hold of the same lock and slot.
func (f *Fence) Attach(ctx context.Context, hold Hold) context.Context {
	if hold == nil {
		panic("palisade: Attach needs a hold, but got nil")
	}
	blocks := []block{{f, hold}}
	for _, outer := range blocksOf(ctx) {
		// An ended hold of another fence stays. Without it, that fence's pools would run the statements unfenced.
		if !f.isLike(outer.fence) || !isUnlocked(outer.hold) && !isSameLock(outer.hold, hold) {
			blocks = append(blocks, outer)
		}
	}
	// Otherwise, a loop that derives each context from the last one would build an endless chain.
	if parent, isScope := ctx.(*scope); isScope {
		ctx = parent.Context
	}
	return &scope{ctx, blocks}
}

func (f *Fence) isLike(other *Fence) bool {
	return f.store == other.store && f.Resource == other.Resource && areEqual(f.patterns, other.patterns)
}

func blocksOf(ctx context.Context) []block {
	if innermost, exists := ctx.Value(scopeKey{}).(*scope); exists {
		return innermost.blocks
	}
	return nil
}

func outsideBlocks(ctx context.Context) context.Context { return &scope{Context: ctx} }
