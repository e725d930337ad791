// This file claims once for each hold and wrapped pool, and chooses the connection for that claim.

package palisade

import (
	"context"
	"sync/atomic"
)

// claimCount counts the claims of this process. It shows whether a snapshot is older than a claim.
var claimCount atomic.Int64

type poolClaim struct {
	// turn is a mutex whose wait can be canceled.
	turn chan struct{}
	// number is the claim's place in claimCount, or 0 until it has committed.
	number atomic.Int64
	// isEnclosed is set while a transaction is open that began before the claim.
	isEnclosed atomic.Bool
	// guard is set before number. It lacks its hold, because a holdState must not point to that.
	guard guard
}

func newClaim() *poolClaim { return &poolClaim{turn: make(chan struct{}, 1)} }

// claimWith sets the guard of the use. It calls commit, unless the hold has claimed in this pool.
func (u *use) claimWith(ctx context.Context, commit func(*guard) error) error {
	c := u.binding.claimOf(u.hold)
	if c.number.Load() == 0 {
		if err := c.run(ctx, u, commit); err != nil {
			return err
		}
	}
	claimed := c.guard
	claimed.hold = u.hold
	u.guard = &claimed
	return nil
}

func (c *poolClaim) run(ctx context.Context, u *use, commit func(*guard) error) error {
	select {
	case c.turn <- struct{}{}:
		defer func() { <-c.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if c.number.Load() != 0 {
		return nil
	}
	g, err := u.binding.fence.newGuard(ctx, u.hold)
	if err != nil {
		return err
	}
	if err := commit(g); err != nil {
		return err
	}
	c.guard = *g
	c.guard.hold = nil
	c.number.Store(claimCount.Add(1))
	return nil
}

// claimHere claims for the holds of the caller, on a connection without a transaction.
func (g *gate) claimHere(ctx context.Context) error {
	for _, b := range g.bindings {
		uses := b.usesOf(ctx)
		for _, u := range uses {
			if b.claimOf(u.hold).isEnclosed.Load() {
				g.spares.areNeeded.Store(true)
			}
		}
		err := claimAll(ctx, uses, func(held *guard) error {
			g.mustRestore = true
			return held.claimAndCommit(ctx, g.link)
		})
		if g.wasOnReplica = err == errReplica; err != nil {
			return g.store.postponeOnStandby(err)
		}
	}
	return nil
}

// claimAll claims nothing if a hold is known to be lost, because a claim can end the sessions of other holders.
func claimAll(ctx context.Context, uses []*use, commit func(*guard) error) error {
	for _, u := range uses {
		if err := u.requireHeld(); err != nil {
			return err
		}
	}
	for _, u := range uses {
		if err := u.claimWith(ctx, commit); err != nil {
			return err
		}
	}
	return nil
}

// claimLate claims while a transaction is open. It prefers another connection, because a rollback would undo the claim.
func (g *gate) claimLate(ctx context.Context, u *use) error {
	c := u.binding.claimOf(u.hold)
	if c.number.Load() == 0 && g.tx.hasLockedMarkOf(u) {
		// A claim on another connection would end this session.
		return g.claimInside(ctx, u)
	}
	if c.number.Load() == 0 && (g.store == sqlite || g.store == postgres && g.wasOnReplica && g.isOnStandby(ctx)) {
		return g.claimInside(ctx, u)
	}
	if number := c.number.Load(); g.tx.hasWorked && (number == 0 || number > g.tx.claimsAtSnapshot) {
		if err := g.requireFreshReads(ctx); err != nil {
			return err
		}
	}
	if c.number.Load() == 0 {
		c.isEnclosed.Store(true)
		g.tx.enclosed = append(g.tx.enclosed, c)
	}
	err := u.claimWith(ctx, func(held *guard) error { return g.claimElsewhere(ctx, held) })
	if err != errNoSpare && err != errReplica {
		return err
	}
	// The claim itself takes a snapshot before it waits for the last holder.
	if err := g.requireFreshReads(ctx); err != nil {
		return err
	}
	return g.claimInside(ctx, u)
}

// requireFreshReads accepts any snapshot on a standby, whose reads can miss the last holder's writes anyway.
func (g *gate) requireFreshReads(ctx context.Context) error {
	if g.store != postgres {
		return nil
	}
	level, err := g.link.QueryText(ctx, "SHOW transaction_isolation")
	if keepsSnapshot(level) && !g.isOnStandby(ctx) {
		return refuse("the snapshot of this " + level + " transaction is older than the claim, so it could miss the last holder's " +
			"writes; begin the transaction with the context from Attach")
	}
	return err
}

func keepsSnapshot(level string) bool { return level == "repeatable read" || level == "serializable" }

// claimInside postpones the claim on a standby. The checks skip that read-only transaction, and reject it if it ever writes.
func (g *gate) claimInside(ctx context.Context, u *use) error {
	held, err := u.binding.fence.newGuard(ctx, u.hold)
	if err != nil {
		return err
	}
	mode, err := held.inspect(ctx, g.link)
	if err != nil {
		return err
	}
	if g.wasOnReplica = mode == standbyMode; g.wasOnReplica {
		u.guard = held
		return nil
	}
	if _, err := held.call(ctx, g.link, "claim", ""); err != nil {
		return err
	}
	u.guard = held
	u.hasClaimedInside = true
	u.hasLockedMark = true
	return nil
}

func (g *gate) claimElsewhere(ctx context.Context, held *guard) error {
	if g.spares == nil {
		return errNoSpare
	}
	other, exists := g.spares.borrow(ctx, g.store, func() bool { return g.claimsWellInside(ctx, held) })
	if !exists {
		return errNoSpare
	}
	defer other.release()
	defer g.store.restoreSession(other.Link)
	return held.finishClaim(ctx, other.Link)
}

// claimsWellInside returns false if it is better to wait for another connection.
func (g *gate) claimsWellInside(ctx context.Context, held *guard) bool {
	if g.store != postgres {
		// Only a claim outside a transaction can end the sessions of a frozen holder.
		return held.isAfterRelease
	}
	if level, err := g.link.QueryText(ctx, "SHOW transaction_isolation"); err != nil || keepsSnapshot(level) {
		return false
	}
	mode, err := g.link.QueryText(ctx, accessModeQuery)
	return err == nil && accessMode(mode) != readOnlyMode
}
