// This file decides what happens before and after each statement of one connection, for all drivers. Start with enter.

package palisade

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"strings"

	"palisade.example/palisade/internal/bridge"
)

// unknownWork stands for the text of work that the wrapper can't read.
const unknownWork = "INSERT"

var errBusy = refuse("the connection still has open rows; close them first")

// A gate follows the transactions of one connection. Like that connection, it has one caller at a time.
type gate struct {
	wrapping
	link bridge.Link
	tx   transactionState
	// isUnsure is set if a statement outside a block may have begun or ended a transaction unnoticed.
	isUnsure bool
	// mayLackAutocommit is set once a statement has named this setting of MySQL. From then on, each one may begin a transaction.
	mayLackAutocommit bool
	// wasOnReplica is set if the last claim on this connection met a standby or replica. It is a hint, and never proof.
	wasOnReplica bool
	// mustRestore is set from a claim or check until restoreSession.
	mustRestore bool
	// running counts the fenced statements whose rows haven't ended.
	running int
}

type statement struct {
	text string
	kind statementKind
}

func (g *gate) isFenced(ctx context.Context) bool { return len(g.tx.uses) > 0 || g.IsInBlock(ctx) }

// isBusy reports whether open rows block the connection. Only SQLite can run statements meanwhile, but they can't commit alone.
func (g *gate) isBusy() bool { return g.tx.isLone || g.running > 0 && g.store != sqlite }

// Enter makes the connection ready for a statement. If it succeeds, the caller runs the statement, and then leaves.
func (g *gate) Enter(ctx context.Context, text string) (bridge.Leave, error) {
	if !g.isFenced(ctx) && isOrdinary(text) {
		return g.enter(ctx, statement{text, workKind})
	}
	return g.enter(ctx, statement{text, g.store.classify(text)})
}

// EnterBatch is like Enter, for a *pgx.Batch.
func (g *gate) EnterBatch(ctx context.Context, batch interface{ Len() int }) (bridge.Leave, error) {
	texts := batchTexts(batch)
	s := statement{strings.Join(texts, "\n;"), workKind}
	if len(texts) != batch.Len() {
		s.kind = refusedKind
	}
	for _, text := range texts {
		// Each text is judged as one of several.
		if !isOrdinary(text) {
			s.kind = combine(s.kind, g.store.classify("SELECT;"+text))
		}
	}
	return g.enter(ctx, s)
}

// Expose is called before the program gets the driver's own objects. It checks an open transaction, or else forbids its commit.
func (g *gate) Expose(ctx context.Context) {
	if !g.tx.isOpen || !g.isFenced(ctx) {
		g.tx.noteWork()
		g.isUnsure = true
	} else if err := g.admit(ctx); err != nil {
		g.tx.rejection = err
	} else {
		g.noteWrite(unknownWork)
	}
}

func (g *gate) run(ctx context.Context, text string, send func() error) error {
	leave, err := g.Enter(ctx, text)
	if err != nil {
		return err
	}
	return leave(send())
}

func (g *gate) enter(ctx context.Context, s statement) (bridge.Leave, error) {
	if !g.isFenced(ctx) {
		g.restoreSession()
		if s.kind == workKind {
			g.tx.noteWork()
		}
		return func(err error) error { return g.observe(s, err) }, nil
	}
	if err := g.prepare(ctx, s); err != nil {
		return nil, err
	}
	g.running++
	return func(err error) error {
		g.running--
		return g.finish(ctx, s, err)
	}, nil
}

// observe follows a statement outside a block, because a block may come later in its transaction.
func (g *gate) observe(s statement, err error) error {
	isControl := s.kind == beginKind || s.kind == endKind || s.kind == chainKind
	switch {
	case s.kind == refusedKind:
		g.isUnsure = true
		g.mayLackAutocommit = g.mayLackAutocommit || g.store == mysql && strings.Contains(strings.ToLower(s.text), "autocommit")
	case g.store == sqlite, s.kind == maintenanceKind, isControl && err != nil:
		g.isUnsure = true
	case s.kind == beginKind:
		g.tx.isOpen = true
		g.noteBegin(s)
	case isControl:
		g.tx = transactionState{isOpen: s.kind == chainKind, seemsReadOnly: s.kind == chainKind}
		g.isUnsure = false
	}
	return err
}

// findState asks the database whether a transaction is open.
func (g *gate) findState(ctx context.Context) error {
	isOpen, err := g.store.isInTransaction(ctx, g.link)
	if err != nil {
		return err
	}
	g.isUnsure = false
	g.tx.isOpen = isOpen
	if isOpen {
		g.tx.hasWorked = true
	} else {
		g.end(true)
	}
	return nil
}

func (g *gate) prepare(ctx context.Context, s statement) error {
	switch {
	case s.kind == refusedKind:
		return refuseText()
	case g.isBusy():
		return errBusy
	case s.kind == endKind, s.kind == chainKind, s.kind == beginKind && g.store == mysql && g.tx.isOpen:
		return g.prepareEnd(ctx, s)
	case (g.isUnsure || g.mayLackAutocommit) && len(g.tx.uses) == 0:
		if err := g.findState(ctx); err != nil {
			return err
		}
	}
	switch {
	case s.kind == workKind, s.kind == maintenanceKind:
		return g.prepareWork(ctx, s)
	case !g.tx.isOpen:
		// Frameworks lose their connection if BEGIN fails. The first work repeats a failed claim, and reports its error.
		_ = g.claimHere(ctx)
	case s.kind == savepointKind, s.kind == undoKind:
		return g.requireOpen(ctx)
	}
	return nil
}

// commits expects a statement that ends a transaction. In MySQL, BEGIN is one of them.
func (g *gate) commits(s statement) bool { return s.kind == beginKind || g.store.isCommit(s.text) }

func (g *gate) prepareEnd(ctx context.Context, s statement) error {
	if !g.commits(s) {
		return nil
	}
	err := g.prepareCommit(ctx)
	if err != nil {
		g.abort()
	}
	return withoutRetry(err)
}

func (g *gate) prepareWork(ctx context.Context, s statement) error {
	if !g.tx.isOpen {
		return g.prepareLone(ctx, s)
	}
	if s.kind == maintenanceKind && g.store == mysql {
		return refuse("it would commit the open transaction; run it outside one")
	}
	if err := g.admit(ctx); err != nil {
		return err
	}
	g.noteWrite(s.text)
	return nil
}

func (g *gate) prepareLone(ctx context.Context, s statement) error {
	if err := g.claimHere(ctx); err != nil {
		return err
	}
	g.tx = transactionState{isOpen: true, isLone: true}
	err := g.store.begin(ctx, g.link, sql.TxOptions{})
	if err == nil {
		err = g.admit(ctx)
	}
	if err == nil && s.kind == maintenanceKind {
		err = g.requireNoStandby(ctx)
	}
	if err != nil {
		g.abort()
		return err
	}
	// In SQLite, the check has the write lock. If a query kept it, the loop over its rows couldn't write.
	if s.kind == maintenanceKind || g.store == sqlite && !g.store.mayWrite(s.text) {
		return g.commitLone(ctx)
	}
	g.noteWrite(s.text)
	return nil
}

// finish records the outcome of a fenced statement, and ends the transaction of a lone one. It returns the error for the caller.
func (g *gate) finish(ctx context.Context, s statement, err error) error {
	switch {
	case err != nil:
		return g.fail(s, err)
	case g.tx.isLone:
		return g.commitLone(ctx)
	case s.kind == endKind:
		g.end(g.commits(s))
		g.isUnsure = false
	case s.kind == chainKind, s.kind == beginKind && (g.store == mysql || !g.tx.isOpen):
		g.end(g.commits(s))
		g.isUnsure = false
		g.start(ctx)
		g.noteBegin(s)
	case s.kind == undoKind:
		g.tx.forgetChecks()
		g.tx.hasFailed = false
		g.noteSavepoint(s)
	case s.kind == savepointKind:
		g.noteSavepoint(s)
		if g.store == sqlite {
			// The outermost savepoint begins and commits a transaction.
			return g.findState(context.Background())
		}
	}
	return nil
}

func (g *gate) fail(s statement, err error) error {
	switch {
	case g.tx.isLone, s.kind == beginKind && !g.tx.isOpen:
		g.abort()
		return explainLone(err)
	case s.kind == endKind, s.kind == chainKind:
		// Now it is unknown whether a transaction is open.
		g.abort()
		return withoutRetry(g.store.explainReplica(err))
	default:
		g.noteFailure()
	}
	return err
}

// explainLone replaces the error of a procedure that fails only because of the transaction that the wrapper has added.
func explainLone(err error) error {
	if sqlState(err) == "2D000" {
		return refuse("it commits on its own, which would end the fenced transaction; remove its COMMIT, and call it once for each batch")
	}
	return err
}

func (g *gate) commitLone(ctx context.Context) error {
	err := g.prepareCommit(ctx)
	if err == nil {
		err = execAll(ctx, g.link, "COMMIT")
	}
	if err != nil {
		g.abort()
		return withoutRetry(g.store.explainReplica(err))
	}
	g.end(true)
	return nil
}

// withoutRetry hides driver.ErrBadConn. database/sql would repeat the statement, although its commit may have succeeded.
func withoutRetry(err error) error {
	if errors.Is(err, driver.ErrBadConn) {
		return fmt.Errorf("the connection broke during the commit, which may have succeeded: %v", err)
	}
	return err
}
