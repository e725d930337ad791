// This file decides which holds a transaction has. Nested blocks add theirs, while sibling blocks must take turns.

package palisade

import (
	"context"
	"errors"
	"sort"
)

// A use is the part of one hold in one transaction.
type use struct {
	binding *binding
	hold    Hold
	// isInnermost is set if the last statement in a block wrote under this hold. The other holds only have to be current.
	isInnermost bool
	// guard is nil until the transaction can rely on a claim, or has postponed it.
	guard            *guard
	hasClaimedInside bool
	isChecked        bool
	// wasReadOnly is set once PostgreSQL has skipped a check.
	wasReadOnly bool
	// hasLockedMark is set once a check or a claim has succeeded in the transaction.
	hasLockedMark bool
}

// requireHeld ignores the clean release of an enclosing hold, which can happen at any moment.
func (u *use) requireHeld() error {
	if err := requireHeld(u.hold); u.isInnermost || !errors.Is(err, ErrUnlocked) {
		return err
	}
	return nil
}

func (b *binding) usesOf(ctx context.Context) (uses []*use) {
	for index, hold := range b.holdsOf(ctx) {
		uses = append(uses, &use{binding: b, hold: hold, isInnermost: index == 0})
	}
	return uses
}

// bind gives the transaction the holds of the caller.
func (g *gate) bind(ctx context.Context) error {
	for _, b := range g.bindings {
		holds := b.holdsOf(ctx)
		if err := g.tx.add(b, holds); err != nil {
			return err
		}
		if err := g.dropReleased(ctx, b, holds); err != nil {
			return err
		}
	}
	return nil
}

// add takes the result of holdsOf.
func (t *transactionState) add(b *binding, holds []Hold) error {
	if len(holds) == 0 {
		return nil
	}
	for _, hold := range holds {
		if t.useOf(b, hold) != nil {
			continue
		}
		if err := t.requireNoSibling(b, holds); err != nil {
			return err
		}
		t.uses = append(t.uses, &use{binding: b, hold: hold})
		sortUses(t.uses)
	}
	innermost := t.useOf(b, holds[0])
	for _, u := range t.uses {
		if u.binding == b {
			u.isInnermost = u == innermost
		}
	}
	return nil
}

// sortUses makes all transactions lock their marks in one order. Otherwise, two of them could deadlock behind waiting claims.
func sortUses(uses []*use) {
	if len(uses) > 1 {
		sort.SliceStable(uses, func(a, b int) bool { return markOf(uses[a].hold).isBefore(markOf(uses[b].hold)) })
	}
}

func (t *transactionState) useOf(b *binding, hold Hold) *use {
	for _, u := range t.uses {
		if u.binding == b && isSameHold(u.hold, hold) {
			return u
		}
	}
	return nil
}

func (u *use) isAmong(holds []Hold) bool {
	for _, hold := range holds {
		if isSameHold(u.hold, hold) {
			return true
		}
	}
	return false
}

// requireNoSibling accepts everything in a pool that is bound to one hold, because all its statements write under that hold.
func (t *transactionState) requireNoSibling(b *binding, holds []Hold) error {
	for _, u := range t.uses {
		if u.binding == b && b.constant == nil && !u.isAmong(holds) && !isReleased(u.hold) {
			return refuse("its transaction belongs to another hold, of " + u.hold.facts().Lock + "; end that transaction first")
		}
	}
	return nil
}

// dropReleased removes the released holds that the caller no longer has. The innermost one stays, so the transaction keeps a token.
func (g *gate) dropReleased(ctx context.Context, b *binding, holds []Hold) error {
	for index := len(g.tx.uses) - 1; index >= 0; index-- {
		u := g.tx.uses[index]
		if u.binding != b || u.isInnermost || u.isAmong(holds) || !isReleased(u.hold) {
			continue
		}
		if err := g.checkLateWrite(ctx, u); err != nil {
			return err
		}
		if g.tx.droppedMarks == nil {
			g.tx.droppedMarks = map[markID]bool{}
		}
		if u.hasLockedMark {
			g.tx.droppedMarks[markOf(u.hold)] = true
		}
		g.tx.uses = append(g.tx.uses[:index], g.tx.uses[index+1:]...)
	}
	return nil
}

// hasLockedMarkOf reports whether another use has locked the same mark: an earlier hold, or this hold under another fence.
func (t *transactionState) hasLockedMarkOf(u *use) bool {
	for _, other := range t.uses {
		if other != u && other.hasLockedMark && isSameLock(other.hold, u.hold) {
			return true
		}
	}
	return t.droppedMarks[markOf(u.hold)]
}
