// This file makes tables refuse each write without a current token.

package palisade

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"strings"
)

const fencesDDL = `SELECT 1 FROM pg_catalog.pg_event_trigger JOIN pg_catalog.pg_proc AS f ON f.oid = evtfoid
	WHERE proname = 'palisade_check_ddl' AND evtenabled IN ('A', 'O')`

// Report is the step before [Fence.Protect], for PostgreSQL: the tables reject stale tokens, but only count the writes without one.
// `palisade fence status` shows the counts. A table that enforces its rule stays so, until you call [Fence.Unprotect].
func (f *Fence) Report(ctx context.Context, db Execer, tables []string, roles ...string) error {
	if f.store != postgres {
		return badArgument("only PostgreSQL supports report-only mode; call Protect")
	}
	return f.setRule(ctx, db, "report_tables", tables, roles)
}

// Unprotect undoes [Fence.Report] and [Fence.Protect] in PostgreSQL, for example to reverse a migration. The high-water marks stay.
func (f *Fence) Unprotect(ctx context.Context, db Execer, tables []string) error {
	if f.store != postgres {
		return badArgument("Unprotect needs PostgreSQL; in MySQL, drop the triggers whose names start with palisade_")
	}
	return execAll(outsideBlocks(ctx), db, callInAnySchema("unprotect_tables", textArray(tables)))
}

// Protect installs the fence's SQL, and makes the tables refuse each write without a current token of this fence's locks. Call it in
// a migration. Repeating it is harmless. Without [Fence.Cluster], it asks the cluster of the default [Config] for its ID.
//
// In PostgreSQL, only the given roles need a token, or all if you give none. MySQL takes one lock and no roles, and commits. Name a
// group of shards GROUP/shards there. SQLite can't protect tables.
func (f *Fence) Protect(ctx context.Context, db Execer, tables []string, roles ...string) error {
	switch {
	case f.store != postgres && f.store != mysql:
		return badArgument("only PostgreSQL and MySQL can protect tables; for SQLite, call Install")
	case f.store == mysql && (len(roles) > 0 || len(f.patterns) > 1 || isPrefixPattern(f.patterns[0])):
		return badArgument("the triggers of MySQL take one whole lock name and no roles, but got %q and %q", f.patterns, roles)
	}
	return f.setRule(ctx, db, "fence_tables", tables, roles)
}

func (f *Fence) setRule(ctx context.Context, db Execer, function string, tables, roles []string) error {
	ctx = outsideBlocks(ctx)
	cluster, err := f.protectingCluster(ctx)
	if err != nil {
		return err
	}
	if err := execAll(ctx, db, f.installation()...); err != nil {
		return err
	}
	if f.store == mysql {
		return protectInMySQL(ctx, db, tables, cluster, f.patterns[0])
	}
	arguments := []string{textArray(tables), postgres.literal(cluster), textArray(f.protectingLocks()), textArray(roles)}
	if err := execAll(ctx, db, callInAnySchema(function, strings.Join(arguments, ", "))); err != nil {
		return err
	}
	return warnOfUnfencedDDL(ctx, db)
}

func warnOfUnfencedDDL(ctx context.Context, db Execer) error {
	result, err := db.ExecContext(ctx, fencesDDL)
	if err != nil || result == nil {
		return err
	}
	if triggers, err := result.RowsAffected(); err == nil && triggers == 0 {
		log.Print("palisade: DDL is not fenced, so a stale job could still drop or alter these tables; " +
			"`palisade fence status` says how a superuser can change that")
	}
	return nil
}

func (f *Fence) protectingCluster(ctx context.Context) (string, error) {
	if f.Cluster != "" {
		return f.Cluster, f.checkCluster()
	}
	client, err := Connect(Config{})
	if err != nil {
		return "", err
	}
	defer client.CloseIdleConnections()
	id, err := client.ClusterID(ctx)
	if failure, isOwn := err.(*Error); isOwn {
		const advice = "Run tests with `palisade dev -- COMMAND`. Otherwise choose a context, or set the Cluster of the fence."
		failure.Detail = "protecting a table needs the cluster's ID, but " + failure.Detail
		failure.Advice = advice
	}
	return id, err
}

func (f *Fence) protectingLocks() []string {
	locks := append([]string(nil), f.patterns...)
	for _, pattern := range f.patterns {
		if !isPrefixPattern(pattern) {
			locks = append(locks, pattern+"/shards")
		}
	}
	return locks
}

func textArray(texts []string) string {
	var literals []string
	for _, text := range texts {
		literals = append(literals, postgres.literal(text))
	}
	return "ARRAY[" + strings.Join(literals, ", ") + "]::text[]"
}

func protectInMySQL(ctx context.Context, db Execer, tables []string, cluster, lock string) error {
	for _, table := range tables {
		for _, event := range []string{"insert", "update", "delete"} {
			if err := (trigger{table, event, cluster, lock}).set(ctx, db); err != nil {
				return err
			}
		}
	}
	return nil
}

// A trigger of MySQL has the same body, and the same form of name, in all clients.
type trigger struct{ table, event, cluster, lock string }

// set creates the new trigger before it drops earlier ones. Otherwise a stale write could pass in between.
func (t trigger) set(ctx context.Context, db Execer) error {
	// MySQL shows a body without the character set of its literal.
	fits := fmt.Sprintf("action_statement LIKE '%%(''%s'',%%X''%x''%%'", t.cluster, t.lock)
	fitting, err := t.find(ctx, db, fits)
	if err == nil && len(fitting) == 0 {
		err = t.create(ctx, db)
	}
	if err != nil {
		return err
	}
	outdated, err := t.find(ctx, db, "NOT ("+fits+")")
	for _, name := range outdated {
		if err := execAll(ctx, db, "DROP TRIGGER IF EXISTS "+name); err != nil {
			return err
		}
	}
	return err
}

func (t trigger) find(ctx context.Context, db Execer, condition string) ([]string, error) {
	const query = `SELECT coalesce(group_concat(trigger_name SEPARATOR ' '), '') FROM information_schema.triggers
		WHERE event_object_schema = database() AND event_object_table = %s AND trigger_name REGEXP '^palisade_%s_[0-9a-f]{16}$' AND %s`
	names, err := queryText(ctx, db, fmt.Sprintf(query, mysql.literal(t.table), t.event, condition))
	return strings.Fields(names), err
}

func (t trigger) create(ctx context.Context, db Execer) error {
	const format = "CREATE TRIGGER palisade_%s_%x BEFORE %[1]s ON `%[3]s` FOR EACH ROW CALL palisade_require('%s', %s)"
	// Trigger names are unique in a database, and a renamed table keeps its triggers. So the name can't depend on the table.
	var suffix [8]byte
	if _, err := rand.Read(suffix[:]); err != nil {
		return err
	}
	return execAll(ctx, db, fmt.Sprintf(format, t.event, suffix, strings.ReplaceAll(t.table, "`", "``"), t.cluster, mysql.literal(t.lock)))
}
