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
	idleConnectionsMax = 4
	idleTimeout        = time.Minute
)

type route struct {
	endpoint string
	// tokenBase is set if the cluster has named this address. From here, the address may lead to another cluster, which must
	// refuse the request.
	tokenBase string
	// A poll that waits has its own connection. If the process runs out of files, it can't take that of the renewals.
	calls, polls *http.Transport
	// firstAddress is the index of the address that a new connection tries first.
	firstAddress atomic.Uint32
}

// A dialError means that the request wasn't sent.
type dialError struct{ error }

// newRoute returns a route that calls settings for each new connection.
func newRoute(endpoint, tokenBase string, settings func() *settings) *route {
	r := &route{endpoint: endpoint, tokenBase: tokenBase}
	dial := func(ctx context.Context, _, endpoint string) (net.Conn, error) {
		connection, err := r.dial(ctx, endpoint, settings().tls)
		if err != nil {
			return nil, dialError{err}
		}
		return connection, nil
	}
	pool := func() *http.Transport {
		return &http.Transport{
			DialContext: dial, DialTLSContext: dial, DisableCompression: true, WriteBufferSize: 32 << 10,
			MaxIdleConnsPerHost: idleConnectionsMax, IdleConnTimeout: idleTimeout,
		}
	}
	r.calls, r.polls = pool(), pool()
	return r
}

func (r *route) isLearned() bool { return r.tokenBase != "" }

// avoid makes the next request take another path: a new connection, to the next address.
func (r *route) avoid(isPoll bool) {
	r.firstAddress.Add(1)
	r.pool(isPoll).CloseIdleConnections()
}

func (r *route) pool(isPoll bool) *http.Transport {
	if isPoll {
		return r.polls
	}
	return r.calls
}

func (r *route) closeIdleConnections() {
	r.calls.CloseIdleConnections()
	r.polls.CloseIdleConnections()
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
