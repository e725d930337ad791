// Package pgxv4 wraps a pool of pgx, so that it checks the token for each context from [palisade.Fence.Attach].
//
//	db := pgxv4.Wrap(pool, fence)
//	_, err := db.Exec(fence.Attach(ctx, lock), "UPDATE orders SET state = 'paid'")
//
// The packages for pgx 4 and 5 differ only in their imports and in version.go.
package pgxv4

import (
	"context"
	"database/sql"

	"github.com/jackc/pgx/v4"
	"github.com/jackc/pgx/v4/pgxpool"
	"palisade.example/palisade"
	"palisade.example/palisade/internal/bridge"
)

// A Pool has the methods of a [pgxpool.Pool] that run statements, so the code of sqlc accepts it. It is safe for concurrent use.
type Pool struct {
	querier
	base   *pgxpool.Pool
	fences bridge.Pool
}

// Wrap is like [palisade.Fence.Open]. Call it once, with each [palisade.PostgresFence] of the database.
func Wrap(pool *pgxpool.Pool, fence *palisade.Fence, more ...*palisade.Fence) *Pool {
	p := &Pool{base: pool}
	p.querier = querier{p.enter}
	p.fences = palisade.PoolForPgx(append([]*palisade.Fence{fence}, more...), bridge.Lender{Lend: p.lend, IsFull: p.isFull})
	return p
}

func (p *Pool) isFull() bool {
	stat := p.base.Stat()
	return stat.AcquiredConns() >= stat.MaxConns()
}

func (p *Pool) lend(ctx context.Context) (bridge.Link, func(), error) {
	conn, err := p.base.Acquire(ctx)
	if err != nil {
		return nil, nil, err
	}
	return link{conn.Conn()}, conn.Release, nil
}

func (p *Pool) enter(ctx context.Context, r request) (target, bridge.Leave, error) {
	if !p.fences.NeedsGate(ctx) {
		return p.base, unchanged, nil
	}
	conn, err := p.Acquire(ctx)
	if err != nil {
		return nil, nil, err
	}
	leave, err := r.enter(ctx, conn.gate)
	if err != nil {
		conn.Release()
		return nil, nil, err
	}
	return conn.base, func(err error) error {
		defer conn.Release()
		return leave(err)
	}, nil
}

// Acquire takes a connection. Each of its statements has the hold of its own context.
func (p *Pool) Acquire(ctx context.Context) (*Conn, error) {
	base, err := p.base.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	c := &Conn{base: base, gate: p.fences.NewGate(link{base.Conn()})}
	c.querier = querier{c.enter}
	return c, nil
}

// AcquireFunc calls work with a connection, and releases it.
func (p *Pool) AcquireFunc(ctx context.Context, work func(*Conn) error) error {
	conn, err := p.Acquire(ctx)
	if err != nil {
		return err
	}
	defer conn.Release()
	return work(conn)
}

// Begin starts a transaction.
func (p *Pool) Begin(ctx context.Context) (pgx.Tx, error) { return p.BeginTx(ctx, pgx.TxOptions{}) }

// BeginTx starts a transaction with options.
func (p *Pool) BeginTx(ctx context.Context, options pgx.TxOptions) (pgx.Tx, error) {
	conn, err := p.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	return conn.begin(ctx, options, conn.Release)
}

// Ping tests a connection.
func (p *Pool) Ping(ctx context.Context) error { return p.base.Ping(ctx) }

// Stat returns the statistics of the base pool.
func (p *Pool) Stat() *pgxpool.Stat { return p.base.Stat() }

// Config returns the settings of the base pool.
func (p *Pool) Config() *pgxpool.Config { return p.base.Config() }

// Close closes the base pool.
func (p *Pool) Close() { p.base.Close() }

// A Conn is like a [pgxpool.Conn].
type Conn struct {
	querier
	base       *pgxpool.Conn
	gate       bridge.Gate
	isReleased bool
}

func (c *Conn) enter(ctx context.Context, r request) (target, bridge.Leave, error) {
	// The gate must not send a token on a connection that has another user by now.
	if c.isReleased {
		return nil, nil, sql.ErrConnDone
	}
	leave, err := r.enter(ctx, c.gate)
	return c.base, leave, err
}

// Begin starts a transaction.
func (c *Conn) Begin(ctx context.Context) (pgx.Tx, error) { return c.BeginTx(ctx, pgx.TxOptions{}) }

// BeginTx starts a transaction with options.
func (c *Conn) BeginTx(ctx context.Context, options pgx.TxOptions) (pgx.Tx, error) {
	return c.begin(ctx, options, func() {})
}

// Ping tests the connection.
func (c *Conn) Ping(ctx context.Context) error { return c.base.Ping(ctx) }

// Conn returns the driver's connection, for example to wait for notifications. Its statements have no check of their own.
func (c *Conn) Conn() *pgx.Conn {
	c.gate.Expose(context.Background())
	return c.base.Conn()
}

// Release gives the connection back. pgx closes it if a transaction is open.
func (c *Conn) Release() {
	c.isReleased = true
	c.base.Release()
	c.gate.Forget()
}

// A link uses the simple protocol, because PgBouncer can lose a prepared statement.
type link struct{ conn *pgx.Conn }

func (l link) ExecContext(ctx context.Context, text string, _ ...any) (sql.Result, error) {
	return palisade.PgxExecer(l.conn.Exec).ExecContext(ctx, text)
}

func (l link) QueryText(ctx context.Context, text string) (string, error) {
	results, err := l.conn.PgConn().Exec(ctx, text).ReadAll()
	if err != nil {
		return "", err
	}
	return string(results[0].Rows[0][0]), nil
}

func (l link) Discard() { _ = l.conn.Close(context.Background()) }
