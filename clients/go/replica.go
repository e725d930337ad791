// This file lets a hold read on a standby or replica, where it can't claim. The claim stays due until the hold reaches a primary.

package palisade

import (
	"context"
	"errors"
	"regexp"
	"strings"

	"palisade.example/palisade/internal/bridge"
)

var errReplica = cannotDecide("the database is a standby or a read-only replica, so it cannot store or check the token",
	"Send this work to the primary, or read in a READ ONLY transaction.")

// An accessMode says whether a transaction of PostgreSQL can write.
type accessMode string

const (
	readWriteMode accessMode = "off"
	readOnlyMode  accessMode = "on"
	standbyMode   accessMode = "standby"
)

const accessModeQuery = "SELECT CASE WHEN pg_is_in_recovery() THEN 'standby' ELSE current_setting('transaction_read_only') END"

// inspect finds the schema of PostgreSQL's functions and the mode of the open transaction in one round trip.
// It also recognizes a replica of MySQL, where a claim could otherwise write with the permissions of its procedure's definer.
func (g *guard) inspect(ctx context.Context, conn bridge.Link) (accessMode, error) {
	if g.fence.store == mysql && isReadOnlyServer(ctx, conn) {
		return "", errReplica
	}
	if g.fence.store != postgres {
		return readWriteMode, nil
	}
	found, err := conn.QueryText(ctx, accessModeQuery+" || ' ' || "+schemaPrefix)
	mode, prefix, _ := strings.Cut(found, " ")
	g.prefix = &prefix
	return accessMode(mode), err
}

// isReadOnlyServer also recognizes the readers of Aurora, which set only innodb_read_only.
func isReadOnlyServer(ctx context.Context, conn bridge.Link) bool {
	settings, err := conn.QueryText(ctx, "SELECT concat(@@global.read_only, ' ', @@global.innodb_read_only)")
	if err != nil {
		return false
	}
	for _, setting := range strings.Fields(settings) {
		if setting != "0" && setting != "OFF" {
			return true
		}
	}
	return false
}

// readOnlyError matches the errors of MySQL under read_only (1290), and under innodb_read_only.
var readOnlyError = regexp.MustCompile(`(?s)\b(1290|1036|1836|1874)\b.*read.only`)

// explainReplica replaces the error of MySQL for a check or commit on a replica. A check writes, even if the program only reads.
func (s store) explainReplica(err error) error {
	if s == mysql && err != nil && readOnlyError.MatchString(err.Error()) {
		return errReplica
	}
	return err
}

// isOnStandby takes the snapshot of PostgreSQL's open transaction.
func (g *gate) isOnStandby(ctx context.Context) bool {
	g.tx.noteWork()
	mode, err := g.link.QueryText(ctx, accessModeQuery)
	return err == nil && accessMode(mode) == standbyMode
}

// requireNoStandby guards a statement that runs outside the checked transaction. If that transaction was read-only because of a
// recovery, a promotion could let the statement write unchecked.
func (g *gate) requireNoStandby(ctx context.Context) error {
	if !g.tx.uses[0].wasReadOnly {
		return nil
	}
	isDefault, err := g.link.QueryText(ctx, "SHOW default_transaction_read_only")
	if err == nil && isDefault != "on" {
		return refuse("the database is a standby, so it cannot check the token; run maintenance on the primary")
	}
	return err
}

// readsOnReplica reports whether MySQL's transaction is READ ONLY on a replica, where even a check would fail.
// The setting can be switched off at any moment, so only the mode of the transaction proves that it can't write.
func (g *gate) readsOnReplica(ctx context.Context) bool {
	if g.store == mysql && g.tx.seemsReadOnly && !g.tx.readsOnReplica {
		g.tx.readsOnReplica = isReadOnlyServer(ctx, g.link) && g.isInReadOnlyTransaction(ctx)
		g.tx.seemsReadOnly = g.tx.readsOnReplica
	}
	return g.tx.readsOnReplica
}

// isInReadOnlyTransaction provokes an error, because no variable of MySQL shows the mode. The statement needs no permissions.
func (g *gate) isInReadOnlyTransaction(ctx context.Context) bool {
	const isReadOnly = "1792"
	if isOpen, err := g.store.isInTransaction(ctx, g.link); err != nil || !isOpen {
		return false
	}
	err := execAll(ctx, g.link, "DROP TEMPORARY TABLE IF EXISTS palisade_probe")
	return err != nil && strings.Contains(err.Error(), isReadOnly)
}

// noteBegin remembers whether a new transaction of MySQL is worth the round trips of readsOnReplica.
func (g *gate) noteBegin(s statement) {
	g.tx.seemsReadOnly = g.store == mysql && (g.wasOnReplica || s.kind == chainKind || strings.Contains(strings.ToUpper(s.text), "ONLY"))
}

// postponeOnStandby hides the failure of a claim on a standby of PostgreSQL.
func (s store) postponeOnStandby(err error) error {
	if s == postgres && errors.Is(err, errReplica) {
		return nil
	}
	return err
}
