// This file makes tables refuse each write without a current token.

package palisade

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"strings"
)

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
	return execAll(ctx, db, callInAnySchema("fence_tables", strings.Join(arguments, ", ")))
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
	return client.ClusterID(ctx)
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

// A trigger of MySQL has the same name and body in all clients.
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
	suffix := sha256.Sum256([]byte(t.table))
	attempt := func() error {
		return execAll(ctx, db, fmt.Sprintf(format, t.event, suffix[:8], strings.ReplaceAll(t.table, "`", "``"), t.cluster, mysql.literal(t.lock)))
	}
	const triggerExists = "1359"
	if err := attempt(); err == nil || !strings.Contains(err.Error(), triggerExists) {
		return err
	}
	// The name belongs to the trigger for another lock, or to a table that has been renamed.
	if _, err := rand.Read(suffix[:]); err != nil {
		return err
	}
	return attempt()
}
