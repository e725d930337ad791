// This file has Fence, which decides whether a hold may use a database. The SQL in the folder sql compares the tokens.

package palisade

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"regexp"
	"sort"
	"strings"
)

// ErrRefused matches the error for a statement that a wrapped pool can't check. The statement had no effect.
var ErrRefused = errors.New("palisade: the fence cannot check this statement")

var clusterIDPattern = regexp.MustCompile(`^[0-9a-f]{32}$`)

// A StaleTokenError says that a newer holder has used the database. It matches [ErrLost].
type StaleTokenError struct {
	Lock                  string
	Slot                  int
	Token, LowestAccepted int64
}

func (e *StaleTokenError) Error() string {
	const format = "palisade: stale token %d of %s (slot %d), the lowest accepted is %d; stop working, then acquire the lock again"
	return fmt.Sprintf(format, e.Token, e.Lock, e.Slot, e.LowestAccepted)
}

// Is lets [errors.Is] compare the error with [ErrLost].
func (e *StaleTokenError) Is(target error) bool { return target == ErrLost }

// A Fence makes a database reject the writes of earlier lock holders. Set its fields before its first use. After that, it is safe
// for concurrent use.
//
// A rejection is a [*StaleTokenError]. It marks the hold as lost, and is reported to the cluster.
type Fence struct {
	// Cluster is the ID of the only cluster whose holders are accepted. The default is the cluster of each hold.
	Cluster string
	// Capacity is the number of slots or shards that are accepted. The default is that of each hold.
	Capacity int
	// SharedWriters lets shared holders write. By default they can only claim.
	SharedWriters bool
	// Resource names the database in `palisade incidents`. The default is postgres, mysql or sqlite.
	Resource string

	store    store
	patterns []string
}

// PostgresFence returns a fence for PostgreSQL 13 or newer. A pattern is the name of a lock or of a group of shards, or PREFIX/*.
func PostgresFence(pattern string, more ...string) *Fence { return newFence(postgres, pattern, more) }

// MySQLFence is like [PostgresFence], for MySQL 8.0.29 and MariaDB 10.11 or newer.
func MySQLFence(pattern string, more ...string) *Fence { return newFence(mysql, pattern, more) }

// SQLiteFence is like [PostgresFence], for SQLite 3.37 or newer.
func SQLiteFence(pattern string, more ...string) *Fence { return newFence(sqlite, pattern, more) }

func newFence(s store, pattern string, more []string) *Fence {
	patterns := append([]string{pattern}, more...)
	sort.Strings(patterns)
	return &Fence{Resource: string(s), store: s, patterns: patterns}
}

// An Execer is a [*sql.DB], a [*sql.Tx], a [*sql.Conn], or the result of [PgxExecer].
type Execer interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// Claim raises the high-water mark to the token, so that earlier holders can't write. Call it before you read. Pass a [*sql.DB],
// or commit afterwards.
func (f *Fence) Claim(ctx context.Context, db Execer, hold Hold) error {
	if err := requireHeld(hold); err != nil {
		return err
	}
	ctx = outsideBlocks(ctx)
	g, err := f.newGuard(ctx, hold)
	if err != nil {
		return err
	}
	if pool, isPool := db.(*sql.DB); isPool {
		conn, err := pool.Conn(ctx)
		if err != nil {
			return err
		}
		defer conn.Close()
		defer f.store.restoreSession(pooledLink{conn})
		return g.claimAndCommit(ctx, pooledLink{conn})
	}
	if conn, isConn := db.(*sql.Conn); isConn && f.store == sqlite && f.store.requireTransaction(ctx, db) != nil {
		return g.claimAndCommit(ctx, pooledLink{conn})
	}
	return g.callDurably(ctx, db, "claim")
}

// Share checks the token at the start of a transaction that writes. It needs an earlier [Fence.Claim]. After an error, roll back.
func (f *Fence) Share(ctx context.Context, tx Execer, hold Hold) error {
	return f.checkInTransaction(ctx, tx, hold, "share")
}

// Admit is like [Fence.Share], but needs no claim. The transactions that call it run one after the other.
func (f *Fence) Admit(ctx context.Context, tx Execer, hold Hold) error {
	return f.checkInTransaction(ctx, tx, hold, "admit")
}

func (f *Fence) checkInTransaction(ctx context.Context, tx Execer, hold Hold, function string) error {
	if err := requireHeld(hold); err != nil {
		return err
	}
	ctx = outsideBlocks(ctx)
	g, err := f.newGuard(ctx, hold)
	if err != nil {
		return err
	}
	if err := g.requireWriter(); err != nil {
		return err
	}
	if _, isPool := tx.(*sql.DB); isPool {
		return noTransaction()
	}
	if err := f.store.requireTransaction(ctx, tx); err != nil {
		return err
	}
	return g.callDurably(ctx, tx, function)
}

// requireHeld fails if the hold is known to be lost. A drill tests the database, so the late write of its first run must get there.
func requireHeld(hold Hold) error {
	if os.Getenv("PALISADE_DRILL") == "first" {
		return nil
	}
	return endOf(hold)
}

// newGuard checks that a hold fits the fence.
func (f *Fence) newGuard(ctx context.Context, hold Hold) (*guard, error) {
	g := &guard{fence: *f, hold: hold, holdFacts: hold.facts()}
	if err := f.checkScope(g.holdFacts); err != nil {
		return nil, err
	}
	own, err := g.clusterID(ctx)
	if err != nil {
		return nil, err
	}
	if f.Cluster != "" && f.Cluster != own {
		detail := fmt.Sprintf("the lock was granted by the cluster %s, but this database belongs to %s", own, f.Cluster)
		return nil, &Error{Name: "WRONG_CLUSTER", Detail: detail, Advice: "Check to which cluster the holder connects."}
	}
	g.mark = fmt.Sprintf("%s, %s, %d", f.store.literal(own), f.store.literal(g.Lock), g.Slot)
	g.arguments = fmt.Sprintf("%s, %d", g.mark, g.Token)
	g.isPrivate = strings.HasPrefix(own, privateCluster)
	return g, nil
}

func (f *Fence) checkCluster() error {
	if f.Cluster != "" && !clusterIDPattern.MatchString(f.Cluster) {
		return badArgument("the cluster ID must be 32 hex digits in lower case, but is %q", f.Cluster)
	}
	return nil
}

func (f *Fence) checkScope(held holdFacts) error {
	switch {
	case f.store == "":
		return badArgument("the fence has no store; create it with PostgresFence, MySQLFence or SQLiteFence")
	case !f.accepts(held.Lock):
		advice := "Acquire " + strings.Join(f.patterns, " or ") + "."
		return &Error{Name: "WRONG_LOCK", Detail: held.Lock + " does not protect this database", Advice: advice}
	case f.Capacity > 0 && held.Slot >= f.Capacity:
		detail := fmt.Sprintf("slot %d of %s does not exist here, because the capacity is %d", held.Slot, held.Lock, f.Capacity)
		return &Error{Name: "WRONG_SLOT", Detail: detail, Advice: "Increase the capacity of the fence first."}
	}
	return f.checkCluster()
}

func isPrefixPattern(pattern string) bool { return pattern == "*" || strings.HasSuffix(pattern, "/*") }

func (f *Fence) accepts(lock string) bool {
	for _, pattern := range f.patterns {
		if lock == pattern || lock == pattern+"/shards" || isPrefixPattern(pattern) && strings.HasPrefix(lock, strings.TrimSuffix(pattern, "*")) {
			return true
		}
	}
	return false
}

func cannotDecide(detail, advice string) error {
	return &Error{Name: "CANNOT_DECIDE", Detail: detail, Advice: advice}
}

func noTransaction() error {
	const advice = "Begin a transaction first. If you did, an error has rolled it back, so begin again."
	return cannotDecide("no transaction is open, so a newer holder could write between the check and your write", advice)
}

func refuse(what string) error { return fmt.Errorf("%w: %s", ErrRefused, what) }

func refuseText() error {
	return refuse("it could end the transaction unnoticed; send one statement at a time, and run migrations without a hold")
}
