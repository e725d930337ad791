// This actor runs the scenarios with the Go client. ../README.md has its protocol.
package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v4/stdlib"
	_ "github.com/lib/pq"
	_ "github.com/mattn/go-sqlite3"
	"palisade.example/palisade"
)

type request struct {
	Do, Store, Host, User, Database, Hold, Name, Connection, Way string
	SQL                                                          texts
	Scoped, Plain, Lone                                          bool
	// Options are appended to the address of a SQLite database.
	Options                            string
	Port, Size, ID, Connections, Count int
	Seconds                            float64
	Patterns, Tables, Roles, Holds     []string
	Outer                              []string
	ReadOnly                           bool `json:"read_only"`
}

// texts are one text or a list.
type texts []string

func (t *texts) UnmarshalJSON(data []byte) error {
	if data[0] == '"' {
		data = []byte("[" + string(data) + "]")
	}
	return json.Unmarshal(data, (*[]string)(t))
}

type answer map[string]any

type hold struct {
	palisade.Hold
	fence *palisade.Fence
	db    *sql.DB
}

type querier interface {
	palisade.Execer
	QueryContext(context.Context, string, ...any) (*sql.Rows, error)
}

type connection struct {
	*sql.Conn
	tx *sql.Tx
}

func (c *connection) current() querier {
	if c.tx != nil {
		return c.tx
	}
	return c.Conn
}

func (c *connection) end(how func(*sql.Tx) error) error {
	tx := c.tx
	if tx == nil {
		return sql.ErrTxDone
	}
	c.tx = nil
	return how(tx)
}

var (
	ctx         = context.Background()
	client      = must(palisade.Connect(palisade.Config{}))
	holds       = map[string]*hold{}
	connections = map[string]*connection{}
	// store and address are those of the base pool.
	store, address string
	pool           *sql.DB
	// scopedFence and scopedPool are nil unless the pool is wrapped once.
	scopedFence *palisade.Fence
	scopedPool  *sql.DB
)

// A failure is a panic that ends one request.
type failure struct{ error }

func check(err error) {
	if err != nil {
		panic(failure{err})
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func main() {
	markLoggedErrors()
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var r request
		check(input.Decode(&r))
		check(json.NewEncoder(os.Stdout).Encode(respond(r)))
	}
}

func respond(r request) (result answer) {
	defer func() {
		switch cause := recover().(type) {
		case nil:
		case failure:
			result = answer{"error": kindOf(cause.error), "message": cause.Error()}
		default:
			log.Panic(cause)
		}
	}()
	result = answer{}
	perform(r, result)
	return result
}

func kindOf(err error) string {
	switch {
	case errors.As(err, new(*palisade.StaleTokenError)):
		return "stale"
	case errors.Is(err, palisade.ErrLost), errors.Is(err, palisade.ErrUnlocked):
		return "lost"
	case errors.Is(err, palisade.ErrRefused):
		return "refused"
	case errors.As(err, new(*palisade.Error)):
		return "fence"
	}
	return "database"
}

func perform(r request, result answer) {
	h, c := holds[r.Hold], connections[r.Connection]
	switch r.Do {
	case "open":
		open(r)
	case "install":
		check(newFence([]string{"*"}).Install(ctx, pool))
	case "protect":
		check(newFence(r.Patterns).Protect(ctx, poolOf(nil), r.Tables, r.Roles...))
	case "report":
		check(newFence(r.Patterns).Report(ctx, poolOf(nil), r.Tables, r.Roles...))
	case "unprotect":
		check(newFence(r.Patterns).Unprotect(ctx, poolOf(nil), r.Tables))
	case "requests":
		check(requests(r.Name, r.Count))
	case "lock":
		keep(r.Hold, must(client.Lock(ctx, r.Name)), result)
	case "environment":
		keep(r.Hold, must(palisade.FromEnvironment()), result)
	case "release":
		check(h.Hold.(*palisade.Lock).Unlock())
	case "lost":
		result["lost"] = errors.Is(h.Err(), palisade.ErrLost)
	case "wrap":
		h.fence = newFence(r.Patterns)
		h.db = sql.OpenDB(h.fence.Connector(pool, h.Hold))
	case "connect":
		connections[r.Connection] = &connection{Conn: must(poolOf(h).Conn(blockOf(h)))}
	case "execute":
		if c != nil {
			result["rows"] = firstColumn(blockOf(h, r.Outer...), c.current(), r.SQL[0])
		} else {
			result["rows"] = firstColumn(blockOf(h), poolOf(h), r.SQL[0])
		}
	case "ways":
		result["ways"] = namesOfWays()
	case "write":
		ways()[r.Way](h, r.ID)
	case "bench":
		result["transactions"], result["errors"] = bench(r)
	default:
		performOn(c, h, r)
	}
}

func performOn(c *connection, h *hold, r request) {
	switch r.Do {
	case "close":
		_ = c.end((*sql.Tx).Rollback)
		check(c.Close())
	case "begin":
		c.tx = must(c.BeginTx(blockOf(h, r.Outer...), &sql.TxOptions{ReadOnly: r.ReadOnly}))
	case "commit":
		check(c.end((*sql.Tx).Commit))
	case "rollback":
		check(c.end((*sql.Tx).Rollback))
	case "claim":
		check(newFence(r.Patterns).Claim(ctx, c.current(), h.Hold))
	case "share":
		check(newFence(r.Patterns).Share(ctx, c.current(), h.Hold))
	case "admit":
		check(newFence(r.Patterns).Admit(ctx, c.current(), h.Hold))
	default:
		panic("unknown request " + r.Do)
	}
}

func open(r request) {
	store = r.Store
	driver := store
	switch store {
	case "postgres":
		address = fmt.Sprintf("host=%s port=%d user=%s dbname=%s sslmode=disable", r.Host, r.Port, r.User, r.Database)
		if isStandby() {
			// lib/pq begins ordinary transactions with READ WRITE, which a standby rejects even without a fence.
			driver = "pgx"
		}
	case "mysql":
		address = fmt.Sprintf("%s@tcp(%s:%d)/%s?multiStatements=true", r.User, r.Host, r.Port, r.Database)
	case "sqlite":
		driver = "sqlite3"
		address = r.Database + "?_busy_timeout=30000" + r.Options
	}
	pool = withSize(must(sql.Open(driver, address)), r.Size)
	if r.Scoped {
		scopedFence = newFence([]string{"*"})
		scopedPool = withSize(must(scopedFence.Open(driver, address)), r.Size)
	}
}

func isStandby() bool {
	db := must(sql.Open("postgres", address))
	defer db.Close()
	return firstColumn(ctx, db, "SELECT pg_is_in_recovery()")[0] == "true"
}

func withSize(db *sql.DB, size int) *sql.DB {
	db.SetMaxOpenConns(size)
	db.SetMaxIdleConns(size)
	return db
}

func keep[Lock interface {
	palisade.Hold
	Token() int64
}](label string, lock Lock, result answer) {
	holds[label] = &hold{Hold: lock}
	result["token"] = lock.Token()
	result["cluster"] = must(client.ClusterID(ctx))
}

func newFence(patterns []string) *palisade.Fence {
	constructors := map[string]func(string, ...string) *palisade.Fence{
		"postgres": palisade.PostgresFence, "mysql": palisade.MySQLFence, "sqlite": palisade.SQLiteFence,
	}
	return constructors[store](patterns[0], patterns[1:]...)
}

func blockOf(h *hold, outer ...string) context.Context {
	if h == nil || scopedFence == nil {
		return ctx
	}
	block := ctx
	for _, label := range outer {
		block = scopedFence.Attach(block, holds[label].Hold)
	}
	return scopedFence.Attach(block, h.Hold)
}

func poolOf(h *hold) *sql.DB {
	if scopedPool != nil {
		return scopedPool
	}
	if h == nil {
		return pool
	}
	return h.db
}

// firstColumn joins all result sets.
func firstColumn(ctx context.Context, db querier, text string) []string {
	rows := must(db.QueryContext(ctx, text))
	defer rows.Close()
	found := []string{}
	for rows.Next() || rows.NextResultSet() && rows.Next() {
		row := make([]any, len(must(rows.Columns())))
		for index := range row {
			row[index] = new(sql.NullString)
		}
		check(rows.Scan(row...))
		found = append(found, row[0].(*sql.NullString).String)
	}
	return must(found, rows.Err())
}

func inTransaction(db *sql.DB, options *sql.TxOptions, work func(*sql.Tx)) {
	tx := must(db.BeginTx(ctx, options))
	defer tx.Rollback()
	work(tx)
	check(tx.Commit())
}
