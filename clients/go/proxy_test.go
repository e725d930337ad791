//go:build cluster

// This file has a proxy in front of the cluster, with which a test causes an outage for one client.

package palisade

import (
	"encoding/json"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
)

// A proxy serves plain HTTP, and forwards each request with the credentials of a client.
type proxy struct {
	client   *Client
	endpoint string
	server   *http.Server
	// isSilent makes new requests hang, and openCalls counts the requests in progress.
	isSilent  atomic.Bool
	openCalls atomic.Int64
}

func newProxy(t *testing.T, client *Client) *proxy {
	p := &proxy{client: client, endpoint: "127.0.0.1:0"}
	p.start(t)
	t.Cleanup(p.stop)
	return p
}

func (p *proxy) start(t *testing.T) {
	listener, err := net.Listen("tcp", p.endpoint)
	must(t, err)
	p.endpoint = listener.Addr().String()
	p.server = &http.Server{Handler: p}
	go p.server.Serve(listener)
}

func (p *proxy) stop() { _ = p.server.Close() }

func (p *proxy) connect(t *testing.T) *Client {
	t.Setenv("PALISADE_CONTEXT", "")
	client, err := Connect(Config{Endpoints: []string{p.endpoint}})
	must(t, err)
	return client
}

func (p *proxy) ServeHTTP(out http.ResponseWriter, in *http.Request) {
	p.openCalls.Add(1)
	defer p.openCalls.Add(-1)
	body, _ := io.ReadAll(in.Body)
	if p.isSilent.Load() {
		<-in.Context().Done()
		return
	}
	nodes := p.client.cluster.transport
	request := message{in.Method, in.URL.Path, http.Header{"Content-Type": {"application/json"}}, body}
	reply, failure := nodes.exchange(in.Context(), nodes.members.list()[0], request, limits{})
	var fields map[string]json.RawMessage
	if failure != nil || json.Unmarshal(reply.content, &fields) != nil {
		out.WriteHeader(http.StatusBadGateway)
		return
	}
	// With the nodes' own addresses, the client could bypass the proxy.
	delete(fields, "addresses")
	out.WriteHeader(reply.StatusCode)
	_, _ = out.Write(toJSON(fields))
}
