// This file checks the tokens of an open transaction before its work and its commit.

package palisade

import (
	"context"
	"errors"
)

// transactionState is what the wrapper knows about a transaction. The zero value means that none is open.
type transactionState struct {
	isOpen bool
	// isLone is set if the wrapper has begun the transaction for one statement.
	isLone bool
	// hasWorked is set once the transaction may have a snapshot. claimsAtSnapshot is claimCount at that time.
	hasWorked        bool
	claimsAtSnapshot int64
	// hasFailed is set after an error. The database may have rolled back.
	hasFailed bool
	// seemsReadOnly is set if MySQL's transaction may be READ ONLY, and readsOnReplica once a replica has confirmed that.
	seemsReadOnly, readsOnReplica bool
	// rejection is an error that forbids further work, and the commit.
	rejection error
	// uses is in the order of sortUses. droppedMarks has the marks that holds have locked before they left it.
	uses         []*use
	droppedMarks map[markID]bool
	writes       []*openWrite
	// enclosed has the claims that this transaction has started.
	enclosed []*poolClaim
}

func (t *transactionState) noteWork() {
	if t.isOpen && !t.hasWorked {
		t.hasWorked = true
		t.claimsAtSnapshot = claimCount.Load()
	}
}

// forgetChecks is for the moments when the database may have undone them.
func (t *transactionState) forgetChecks() {
	t.readsOnReplica = false
	for _, u := range t.uses {
		u.isChecked = false
		if u.hasClaimedInside {
			u.guard = nil
		}
	}
}

// start gives a new transaction the holds of the caller, because its statements may come without a context.
func (g *gate) start(ctx context.Context) {
	g.tx.isOpen = true
	g.tx.rejection = g.bind(ctx)
	for _, u := range g.tx.uses {
		if err := u.requireHeld(); err != nil {
			g.tx.rejection = err
		}
	}
}

// admit makes the open transaction ready for the caller's work.
func (g *gate) admit(ctx context.Context) error {
	if g.tx.rejection != nil {
		return g.tx.rejection
	}
	if err := g.bind(ctx); err != nil {
		return err
	}
	for _, u := range g.tx.uses {
		// After a release, only callers outside the block go on.
		if err := u.requireHeld(); err != nil && (!errors.Is(err, ErrUnlocked) || u.binding.holdOf(ctx) != nil) {
			return err
		}
	}
	if err := g.checkAll(ctx); err != nil {
		return err
	}
	return g.noteReleaseInTests(ctx)
}

// noteReleaseInTests lets a test run name later writes. A test often runs in one transaction, which keeps the token of a job.
func (g *gate) noteReleaseInTests(ctx context.Context) error {
	for _, u := range g.tx.uses {
		if g.store != postgres || g.tx.hasFailed || !u.guard.isPrivate || !isReleased(u.hold) {
			return nil
		}
	}
	return execAll(ctx, g.link, "SELECT set_config('palisade.released', current_setting('palisade.shared', true), true)")
}

func (g *gate) checkAll(ctx context.Context) error {
	if g.readsOnReplica(ctx) {
		return nil
	}
	g.mustRestore = true
	err := g.requireOpen(ctx)
	// All claims come before the first check, which takes the snapshot.
	for _, u := range g.tx.uses {
		if err == nil && u.guard == nil {
			err = g.claimLate(ctx, u)
		}
	}
	for _, u := range g.tx.uses {
		if err == nil && u.isInnermost {
			err = u.guard.requireWriter()
		}
		if err == nil && !u.isChecked {
			err = g.check(ctx, u)
		}
	}
	if isStale(err) {
		g.tx.rejection = err
	}
	if err != nil && !errors.Is(err, ErrRefused) {
		g.noteFailure()
	}
	return err
}

func (g *gate) check(ctx context.Context, u *use) (err error) {
	g.tx.noteWork()
	if u.isChecked, err = u.guard.check(ctx, g.link); err != nil {
		return err
	}
	g.tx.hasFailed = false
	u.wasReadOnly = u.wasReadOnly || !u.isChecked
	u.hasLockedMark = u.hasLockedMark || u.isChecked
	return nil
}

// noteFailure keeps the checks in PostgreSQL, which accepts only a rollback after an error of its own.
func (g *gate) noteFailure() {
	g.tx.hasFailed = g.tx.isOpen
	if g.store != postgres {
		g.tx.forgetChecks()
	}
}

// requireOpen fails if SQLite has rolled back after an error. Its check would pass outside a transaction too.
func (g *gate) requireOpen(ctx context.Context) error {
	if g.store == sqlite && g.tx.hasFailed {
		return g.store.requireTransaction(ctx, g.link)
	}
	return nil
}

func (g *gate) checkLateWrite(ctx context.Context, u *use) error {
	if u.wasReadOnly && !u.isChecked && u.guard != nil {
		return u.guard.checkLateWrite(ctx, g.link)
	}
	return nil
}

// prepareCommit keeps a commit from succeeding after a loss, after the database has rolled back, or with an unchecked write.
func (g *gate) prepareCommit(ctx context.Context) error {
	if g.tx.rejection != nil || len(g.tx.uses) == 0 {
		return g.tx.rejection
	}
	for _, u := range g.tx.uses {
		// The caller of a lone statement may have its result already, and ignore the error of Close.
		if err := requireHeld(u.hold); errors.Is(err, ErrLost) && !g.tx.isLone {
			return err
		}
		if err := g.checkLateWrite(ctx, u); err != nil {
			return err
		}
	}
	if !g.tx.hasFailed {
		return nil
	}
	if err := g.bind(outsideBlocks(ctx)); err != nil {
		return err
	}
	g.tx.forgetChecks()
	return g.checkAll(ctx)
}

// Commit ends a transaction that the driver has begun.
func (g *gate) Commit(ctx context.Context, commit, rollback func() error) error {
	// The drivers of PostgreSQL have their own error for the commit of a failed transaction.
	g.tx.hasFailed = g.tx.hasFailed && g.store != postgres
	if err := g.prepareCommit(ctx); err != nil {
		_ = rollback()
		g.Forget()
		return err
	}
	err := commit()
	if len(g.tx.uses) > 0 {
		err = g.store.explainReplica(err)
	}
	g.end(err == nil)
	g.isUnsure = g.isUnsure || err != nil
	return err
}

// Forget is called after the driver has rolled back, or has closed the connection.
func (g *gate) Forget() { g.end(false) }

func (g *gate) abort() {
	rollBack(g.link)
	g.Forget()
}

func (g *gate) end(hasCommitted bool) {
	for _, claim := range g.tx.enclosed {
		claim.isEnclosed.Store(false)
	}
	writes := g.tx.writes
	g.tx = transactionState{}
	for _, write := range writes {
		write.work.settle(hasCommitted && !write.isUndone)
	}
}
