// This file presents the token of one hold to a database, and handles a rejection.

package palisade

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"regexp"
	"strconv"
	"strings"
	"time"

	"palisade.example/palisade/internal/bridge"
)

// reportWait limits how long a rejected call waits for its report. Without this wait, the program might exit before the report.
const reportWait = 2 * time.Second

// reportTimeout limits the report itself, which continues in the background. An election can take longer than reportWait.
const reportTimeout = 10 * time.Second

var lowestAccepted = regexp.MustCompile(`(?s)^stale token .*the lowest accepted is (\d+)`)

// A guard is a fence together with a hold that it accepts.
type guard struct {
	holdFacts
	fence Fence
	hold  Hold
	// mark has the cluster, lock and slot as SQL, and arguments also has the token. With parameters, some drivers would prepare a named
	// statement, which PgBouncer can lose.
	mark, arguments string
	isPrivate       bool
	// prefix is the value of schemaPrefix, or nil if it is unknown.
	prefix *string
}

func (g *guard) requireWriter() error {
	if g.isShared && !g.fence.SharedWriters {
		return &Error{Name: "WRONG_MODE", Detail: g.Lock + " is held in shared mode", Advice: "Acquire it exclusively to write."}
	}
	return nil
}

// call runs claim, share or admit. The condition can be empty. Otherwise it needs PostgreSQL and inspect.
func (g *guard) call(ctx context.Context, db Execer, function, condition string) (sql.Result, error) {
	result, err := db.ExecContext(ctx, g.callText(function)+condition)
	if err != nil {
		return nil, g.translate(ctx, db, err)
	}
	return result, nil
}

// callText gives the transactions of earlier holders more time for their commit after a release.
func (g *guard) callText(function string) string {
	arguments := g.arguments
	if g.isAfterRelease && g.fence.store == postgres && function != "share" {
		arguments = fmt.Sprintf("%s, set_config('palisade.after_release', '%d', true)::bigint", g.mark, g.Token)
	}
	return g.fence.store.call(g.prefix, function, arguments)
}

// callDurably is like call, but also checks the settings of SQLite. The other stores check theirs in SQL.
func (g *guard) callDurably(ctx context.Context, db Execer, function string) error {
	if g.isAfterRelease && g.fence.store == mysql && function == "claim" {
		if err := execAll(ctx, db, fmt.Sprint("SET @palisade_after_release = ", g.Token)); err != nil {
			return err
		}
	}
	if _, err := g.call(ctx, db, function, ""); err != nil || g.fence.store != sqlite {
		return err
	}
	return requireDurableSQLite(ctx, db)
}

// check checks the token in a transaction of a wrapped pool. isChecked is false if PostgreSQL's transaction is read-only for now.
func (g *guard) check(ctx context.Context, tx Execer) (isChecked bool, _ error) {
	if g.fence.store != postgres {
		_, err := g.call(ctx, tx, "share", "")
		return err == nil, err
	}
	result, err := g.call(ctx, tx, "share", " WHERE current_setting('transaction_read_only') = 'off'")
	if err != nil {
		return false, err
	}
	rows, err := result.RowsAffected()
	return err == nil && rows > 0, nil
}

// checkLateWrite checks a transaction that was read-only at its checks, if it has written. RESET can end that mode in PostgreSQL 15.
func (g *guard) checkLateWrite(ctx context.Context, tx Execer) error {
	_, err := g.call(ctx, tx, "share", " WHERE pg_current_xact_id_if_assigned() IS NOT NULL")
	return err
}

// claimAndCommit claims on a connection that has no open transaction.
func (g *guard) claimAndCommit(ctx context.Context, conn bridge.Link) error {
	s := g.fence.store
	if s == sqlite {
		restore, err := strengthenSQLite(ctx, conn)
		if err != nil {
			return err
		}
		defer restore()
	}
	if err := s.beginClaim(ctx, conn); err != nil {
		rollBack(conn)
		return err
	}
	return g.finishClaim(ctx, conn)
}

// finishClaim claims and commits after beginClaim.
func (g *guard) finishClaim(ctx context.Context, conn bridge.Link) error {
	mode, err := g.inspect(ctx, conn)
	switch mode {
	case standbyMode:
		err = errReplica
	case readOnlyMode:
		err = execAll(ctx, conn, "COMMIT AND CHAIN", "SET TRANSACTION READ WRITE")
	}
	if err == nil {
		err = g.callDurably(ctx, conn, "claim")
	}
	if err == nil {
		_, err = conn.ExecContext(ctx, "COMMIT")
	}
	if err != nil {
		rollBack(conn)
	}
	return err
}

// translate explains an error of the fence's own SQL. It reads the text, because the drivers have no common type for errors.
func (g *guard) translate(ctx context.Context, db Execer, err error) error {
	text := err.Error()
	_, detail, isOwn := strings.Cut(text, "palisade: ")
	isMissing := strings.Contains(text, "not exist") || strings.Contains(text, "n't exist") || strings.Contains(text, "no such table")
	switch {
	case isOwn && strings.HasPrefix(detail, "stale token"):
		return g.reject(g.lowestAccepted(ctx, db, detail))
	case isOwn && strings.Contains(detail, "ran outside a transaction"):
		return noTransaction()
	case isOwn:
		return cannotDecide(detail, "")
	case isMissing && strings.Contains(text, "palisade_"):
		const advice = "If the data is new or the SQL is old, call Fence.Install. If the high-water marks are lost, restore them first."
		return cannotDecide("the database lacks the SQL of the fence: "+text, advice)
	}
	return g.fence.store.explainReplica(err)
}

func (g *guard) lowestAccepted(ctx context.Context, db Execer, detail string) int64 {
	lowest := g.Token + 1
	if match := lowestAccepted.FindStringSubmatch(detail); match != nil {
		lowest, _ = strconv.ParseInt(match[1], 10, 64)
	} else if g.fence.store == sqlite {
		// If this fails, the lower bound stays.
		query := "SELECT mark FROM palisade_marks WHERE (cluster, lock, slot, " + strconv.FormatInt(g.Token, 10) + ") = (" + g.arguments + ")"
		if mark, err := queryText(ctx, db, query); err == nil {
			lowest, _ = strconv.ParseInt(mark, 10, 64)
		}
	}
	return lowest
}

// reject reports first, because the loss may make another goroutine end the program.
func (g *guard) reject(lowest int64) error {
	waiting, endWait := context.WithTimeout(context.Background(), reportWait)
	go func() {
		defer endWait()
		if err := g.report(lowest); err != nil {
			log.Printf("palisade: could not report the rejected write to %s: %v", g.fence.Resource, err)
		}
	}()
	<-waiting.Done()
	stale := &StaleTokenError{Lock: g.Lock, Slot: g.Slot, Token: g.Token, LowestAccepted: lowest}
	g.hold.lose(stale)
	return stale
}

func (g *guard) report(lowest int64) error {
	nodes, err := g.nodes()
	if err != nil {
		return err
	}
	claims := claimsOf(g.Sequencer)
	if claims.Client == "" {
		claims.Client = g.client
	}
	holder := map[string]any{
		"lock": g.Lock, "slot": g.Slot, "token": g.Token, "lowest_accepted": lowest, "count": 1,
		"client": claims.Client, "session": claims.Session, "number": claims.Number,
	}
	body := toJSON(map[string]any{"resource": g.fence.Resource, "stale": []any{holder}})
	// A second copy could count twice, so it is only sent late.
	if _, failure := nodes.call(context.Background(), reportOperation, body, limits{hedgeDelay: reportWait / 2, timeout: reportTimeout}); failure != nil {
		return failure
	}
	return nil
}

func isStale(err error) bool { return errors.As(err, new(*StaleTokenError)) }
