// This file opens and keeps the connections to one endpoint. That can be a node, a load balancer, or a name with several
// addresses.

package palisade

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync/atomic"
	"time"
)

const (
	// connectTimeout includes the TLS handshake.
	connectTimeout = 5 * time.Second
	// addressTimeout is the time after which a new connection tries the next address of its host.
	addressTimeout = time.Second
	// idleConnectionsMax and idleTimeout limit the unused connections to each endpoint.
	idleConnectionsMax = 32
	idleTimeout        = time.Minute
)

type route struct {
	http *http.Transport
	// firstAddress is the index of the address that a new connection tries first.
	firstAddress atomic.Uint32
}

// A dialError means that the request wasn't sent.
type dialError struct{ error }

// newRoute returns a route that calls settings for each new connection.
func newRoute(settings func() *settings) *route {
	r := &route{}
	dial := func(ctx context.Context, _, endpoint string) (net.Conn, error) {
		connection, err := r.dial(ctx, endpoint, settings().tls)
		if err != nil {
			return nil, dialError{err}
		}
		return connection, nil
	}
	r.http = &http.Transport{
		DialContext: dial, DialTLSContext: dial,
		MaxIdleConnsPerHost: idleConnectionsMax, IdleConnTimeout: idleTimeout,
	}
	return r
}

// avoid makes the next request take another path: a new connection, to the next address.
func (r *route) avoid() {
	r.firstAddress.Add(1)
	r.http.CloseIdleConnections()
}

func (r *route) dial(ctx context.Context, endpoint string, config *tls.Config) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	host, port, err := net.SplitHostPort(endpoint)
	if err != nil {
		return nil, err
	}
	connection, err := r.dialTCP(ctx, host, port)
	if err != nil || config == nil {
		return connection, err
	}
	if config.ServerName == "" {
		config = config.Clone()
		config.ServerName = host
	}
	secured := tls.Client(connection, config)
	if err := secured.HandshakeContext(ctx); err != nil {
		connection.Close()
		return nil, err
	}
	return secured, nil
}

func (r *route) dialTCP(ctx context.Context, host, port string) (connection net.Conn, err error) {
	first := r.firstAddress.Load()
	addresses, err := net.DefaultResolver.LookupHost(ctx, host)
	for tried := range addresses {
		var dialer net.Dialer
		if tried+1 < len(addresses) {
			dialer.Timeout = addressTimeout
		}
		index := first + uint32(tried)
		connection, err = dialer.DialContext(ctx, "tcp", net.JoinHostPort(addresses[index%uint32(len(addresses))], port))
		if err == nil {
			r.firstAddress.CompareAndSwap(first, index)
			break
		}
	}
	return connection, err
}
