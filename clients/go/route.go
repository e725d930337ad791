// This file opens and keeps the connections to one endpoint. That can be a node, a load balancer, or a name with several
// addresses.

package palisade

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
	"time"
)

const (
	// connectTimeout includes the TLS handshake, but not the DNS lookup.
	connectTimeout = 5 * time.Second
	// addressTimeout is the time after which a new connection tries the next address of its host.
	addressTimeout = time.Second
	// idleConnectionsMax and idleTimeout limit the unused connections to each endpoint.
	idleConnectionsMax = 4
	idleTimeout        = time.Minute
)

type route struct {
	endpoint, host, port string
	// name is nil if the host is an IP address.
	name *hostName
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

// An origin is the client for which a route opens connections.
type origin interface {
	// identity returns whether the client uses TLS, and the token base of its cluster, which is empty until it is known.
	identity() (hasTLS bool, tokenBase string)
	reload() *settings
}

// A rememberedConn leads to an address that DNS hasn't confirmed. Its requests name the cluster, so that any other refuses them.
type rememberedConn struct {
	net.Conn
	tokenBase string
}

func newRoute(endpoint, tokenBase string, origin origin) *route {
	// An invalid endpoint fails when it is dialed.
	host, port, _ := net.SplitHostPort(endpoint)
	r := &route{endpoint: endpoint, host: host, port: port, name: hostNameOf(host), tokenBase: tokenBase}
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		connection, err := r.dial(ctx, origin)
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

// nameCluster adds the header with which another cluster refuses a request, if this route or the connection may lead to one.
func (r *route) nameCluster(ctx context.Context, header http.Header) context.Context {
	if r.isLearned() {
		header.Set(tokenBaseHeader, r.tokenBase)
	}
	if r.isLearned() || r.name == nil {
		return ctx
	}
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) {
		if remembered, ok := got.Conn.(rememberedConn); ok {
			header.Set(tokenBaseHeader, remembered.tokenBase)
		}
	}})
}

// dnsTrouble returns an error if the host's lookups fail or are late.
func (r *route) dnsTrouble() error {
	if r.name == nil {
		return nil
	}
	return r.name.trouble()
}

func (r *route) dial(ctx context.Context, origin origin) (connection net.Conn, err error) {
	hasTLS, tokenBase := origin.identity()
	addresses, isCurrent := []string{r.host}, true
	if r.name != nil {
		if addresses, isCurrent, err = r.name.resolve(ctx, hasTLS || tokenBase != ""); err != nil {
			return nil, err
		}
	}
	endTurn, err := awaitDialTurn(ctx, r.endpoint)
	if err != nil {
		return nil, err
	}
	defer endTurn()
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	if connection, err = r.dialTCP(ctx, addresses, isCurrent); err == nil && hasTLS {
		connection, err = r.secure(ctx, connection, origin.reload().tls)
	}
	if trouble := r.dnsTrouble(); err != nil && trouble != nil {
		return nil, fmt.Errorf("%w, and %v", err, trouble)
	}
	if err != nil || isCurrent || tokenBase == "" {
		return connection, err
	}
	return rememberedConn{connection, tokenBase}, nil
}

func (r *route) secure(ctx context.Context, connection net.Conn, config *tls.Config) (net.Conn, error) {
	if config.ServerName == "" {
		config = config.Clone()
		config.ServerName = r.host
	}
	secured := tls.Client(connection, config)
	if err := secured.HandshakeContext(ctx); err != nil {
		connection.Close()
		return nil, err
	}
	return secured, nil
}

func (r *route) dialTCP(ctx context.Context, addresses []string, isCurrent bool) (connection net.Conn, err error) {
	first := r.firstAddress.Load()
	for tried := range addresses {
		var dialer net.Dialer
		if tried+1 < len(addresses) || !isCurrent {
			dialer.Timeout = addressTimeout
		}
		index := first + uint32(tried)
		connection, err = dialer.DialContext(ctx, "tcp", net.JoinHostPort(addresses[index%uint32(len(addresses))], r.port))
		if err == nil {
			r.firstAddress.CompareAndSwap(first, index)
			break
		}
	}
	return connection, err
}
