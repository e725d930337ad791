// This file has the ways to wrap a pool of database/sql. conn.go has their connections.

package palisade

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"io"
	"sync/atomic"

	"palisade.example/palisade/internal/bridge"
)

// Open is like [sql.Open], but the pool checks the token for each context from [Fence.Attach]. It claims before the first statement of
// a hold, checks in each transaction, and puts a lone statement into a transaction. The error for a statement that it can't check
// matches [ErrRefused]. With other contexts, the pool is a plain one.
func (f *Fence) Open(driverName, dataSourceName string) (*sql.DB, error) {
	// Only a pool reveals the driver of a name.
	plain, err := sql.Open(driverName, dataSourceName)
	if err != nil {
		return nil, err
	}
	defer plain.Close()
	var base driver.Connector = namedSource{plain.Driver(), dataSourceName}
	if opener, canOpen := plain.Driver().(driver.DriverContext); canOpen {
		if base, err = opener.OpenConnector(dataSourceName); err != nil {
			return nil, err
		}
	}
	return sql.OpenDB(f.Wrap(base)), nil
}

type namedSource struct {
	driver driver.Driver
	name   string
}

func (s namedSource) Connect(context.Context) (driver.Conn, error) { return s.driver.Open(s.name) }

func (s namedSource) Driver() driver.Driver { return s.driver }

// Wrap is like [Fence.Open], for [sql.OpenDB]. Another fence can wrap the result again.
func (f *Fence) Wrap(base driver.Connector) driver.Connector {
	c := &connector{Connector: base, binding: &binding{fence: f}}
	c.spares.lender = lenderOf(c, func() bool { return false })
	return c
}

type connector struct {
	driver.Connector
	binding *binding
	spares  spares
}

func (c *connector) Connect(ctx context.Context) (driver.Conn, error) {
	base, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return newConn(base, c.binding, &c.spares, base.Close), nil
}

func (c *connector) Close() error {
	if base, canClose := c.Connector.(io.Closer); canClose {
		return base.Close()
	}
	return nil
}

func lenderOf(source driver.Connector, isFull func() bool) bridge.Lender {
	lend := func(ctx context.Context) (bridge.Link, func(), error) {
		conn, err := source.Connect(ctx)
		if err != nil {
			return nil, nil, err
		}
		return conn.(*fencedConn).base, func() { _ = conn.Close() }, nil
	}
	return bridge.Lender{Lend: lend, IsFull: isFull}
}

// Connector wraps a pool for one hold, whatever context a statement has. Use it for code that passes no contexts:
//
//	db := sql.OpenDB(fence.Connector(pool, lock))
//
// db checks like the pool of [Fence.Open]. It borrows a connection only while it uses it, so many holds can share one pool.
// Holds in a statement's context count as enclosing ones (see [Fence.Attach]). Closing db leaves the pool open.
func (f *Fence) Connector(pool *sql.DB, hold Hold) driver.Connector {
	b := &borrower{pool: pool, binding: bindConstant(*f, hold)}
	b.spares.lender = lenderOf(b, func() bool {
		stats := pool.Stats()
		return stats.MaxOpenConnections > 0 && stats.InUse >= stats.MaxOpenConnections
	})
	return b
}

type borrower struct {
	pool    *sql.DB
	binding *binding
	spares  spares
	// suspects is the number of connections to test after a dead one. database/sql tries only three, and the pool may have more.
	suspects atomic.Int64
}

// Driver doesn't return the base driver, whose connections would have no fence.
func (b *borrower) Driver() driver.Driver { return b }

func (b *borrower) Open(string) (driver.Conn, error) { return b.Connect(context.Background()) }

func (b *borrower) Connect(ctx context.Context) (driver.Conn, error) {
	for {
		pooled, err := b.pool.Conn(ctx)
		if err != nil {
			return nil, err
		}
		if b.suspects.Add(-1) < 0 || !errors.Is(pooled.PingContext(ctx), driver.ErrBadConn) {
			return b.borrow(pooled), nil
		}
	}
}

// borrow keeps a call of Raw running, because the driver's connection is only ours during that call.
func (b *borrower) borrow(pooled *sql.Conn) (conn *fencedConn) {
	lent := make(chan any)
	returned := make(chan struct{})
	go pooled.Raw(func(base any) error {
		lent <- base
		<-returned
		return nil
	})
	conn = newConn((<-lent).(driver.Conn), b.binding, &b.spares, func() error {
		close(returned)
		if !conn.base.isBroken {
			return pooled.Close()
		}
		b.suspects.Store(int64(b.pool.Stats().Idle))
		pooledLink{pooled}.Discard()
		return nil
	})
	conn.isBorrowed = true
	return conn
}

// Raw is like [sql.Conn.Raw] for a wrapped pool, whose own Raw can't pass the driver's type. Under a hold, work runs in a checked
// transaction, which it must not end. Use it for bulk loads.
func Raw(ctx context.Context, conn *sql.Conn, work func(driverConn any) error) error {
	return conn.Raw(func(raw any) error {
		c, isWrapped := raw.(*fencedConn)
		if !isWrapped {
			return work(raw)
		}
		if !c.gate.isFenced(ctx) {
			c.gate.Expose(ctx)
		}
		return c.gate.run(ctx, unknownWork, func() error {
			// A discarded connection may still have a token, or an open transaction.
			if c.base.isBroken {
				return driver.ErrBadConn
			}
			return work(c.base.Conn)
		})
	})
}
