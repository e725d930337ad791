//go:build cluster

// These tests send the requests of client-go's elector. tests/suites/leases has those with the real one.

package palisade

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"
)

type elector struct {
	*LeaseTransport
	name, identity, version string
	seconds                 int
}

func newElector(t *testing.T, config Config, identity string, seconds int) *elector {
	transport, err := NewLeaseTransport(config)
	must(t, err)
	t.Cleanup(transport.client.CloseIdleConnections)
	return &elector{LeaseTransport: transport, name: strings.ToLower(t.Name()), identity: identity, seconds: seconds}
}

// send returns the status of the response, or 0 if the transport has failed.
func (e *elector) send(method string) int {
	url := "https://palisade/apis/coordination.k8s.io/v1/namespaces/default/leases"
	if method != http.MethodPost {
		url += "/" + e.name
	}
	const lease = `{"metadata": {"name": %q, "resourceVersion": %q}, "spec": {"holderIdentity": %q, "leaseDurationSeconds": %d}}`
	request, _ := http.NewRequest(method, url, strings.NewReader(fmt.Sprintf(lease, e.name, e.version, e.identity, e.seconds)))
	request.Header.Set("Content-Type", "application/json")
	if method == http.MethodPatch {
		request.Header.Set("Content-Type", "application/merge-patch+json")
	}
	response, err := (&http.Client{Transport: e.LeaseTransport}).Do(request)
	if err != nil {
		return 0
	}
	defer response.Body.Close()
	var decoded struct {
		Metadata struct{ ResourceVersion string }
	}
	if json.NewDecoder(response.Body).Decode(&decoded) == nil && response.StatusCode < 300 {
		e.version = decoded.Metadata.ResourceVersion
	}
	return response.StatusCode
}

func (e *elector) isLost() bool {
	select {
	case <-e.Lost():
		return true
	default:
		return false
	}
}

func TestOnlyTheLeaderHasATokenAndNeverASecondOne(t *testing.T) {
	first, second := newElector(t, Config{}, "first", 60), newElector(t, Config{}, "second", 60)
	expect(t, "the first creates", first.send("POST"), 201)
	expect(t, "the second reads", second.send("GET"), 200)
	expect(t, "the second is refused", second.send("PUT"), 409)
	expect(t, "the first renews", first.send("PUT"), 200)
	expect(t, "only the first has a token", first.Token() > 0 && first.Sequencer() != "" && second.Token() == 0, true)

	breakLock(t, first.client, "kube/default/"+first.name)
	second.send("GET")
	expect(t, "the second leads", second.send("PUT") == 200 && second.Token() > first.Token(), true)
	second.identity = ""
	expect(t, "the second resigns", second.send("PUT") == 200 && errors.Is(second.Err(), ErrUnlocked) && !second.isLost(), true)

	expect(t, "the first learns of its loss", first.send("GET") == 409 && first.isLost(), true)
	first.version = second.version
	expect(t, "the first can't take the free Lease", first.send("PUT"), 0)
}

func TestReplacementWithTheSameIdentityGetsAHigherToken(t *testing.T) {
	frozen := newElector(t, Config{}, "pod-0", 60)
	replacement := newElector(t, Config{}, "pod-0", 60)
	expect(t, "the first creates", frozen.send("POST"), 201)
	replacement.version = frozen.version
	expect(t, "the node refuses a PUT", replacement.send("PUT"), 409)
	expect(t, "the node refuses a PATCH", replacement.send("PATCH"), 409)
	expect(t, "the replacement has no token", replacement.Token(), 0)

	breakLock(t, frozen.client, "kube/default/"+frozen.name)
	replacement.send("GET")
	expect(t, "the replacement leads", replacement.send("PUT") == 200 && replacement.Token() > frozen.Token(), true)
	expect(t, "the first learns of its loss", frozen.send("PUT") == 409 && frozen.isLost(), true)
	replacement.identity = ""
	expect(t, "a PATCH releases", replacement.send("PATCH") == 200 && errors.Is(replacement.Err(), ErrUnlocked), true)
}

func TestProcessThatMissedItsGrantGetsItWithTheNextWrite(t *testing.T) {
	before := newElector(t, Config{}, "pod-0", 60)
	after := newElector(t, Config{}, "pod-0", 60)
	after.process = before.process
	expect(t, "it creates", before.send("POST"), 201)
	after.send("GET")
	expect(t, "it gets the token", after.send("PUT") == 200 && after.Token() == before.Token(), true)
}

func TestLeaseIsLostWithoutRenewals(t *testing.T) {
	leader := newElector(t, Config{}, "leader", 4)
	expect(t, "the leader creates", leader.send("POST"), 201)
	select {
	case <-leader.Lost():
		expect(t, "the error", errors.Is(leader.Err(), ErrLost), true)
	case <-time.After(time.Minute):
		t.Fatal("the Lease isn't lost")
	}
}

func TestSilentNodeIsPassedOver(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer silent.Close()
	endpoints := append([]string{silent.Addr().String()}, connect(t).cluster.transport.settings.Load().endpoints...)
	leader := newElector(t, Config{Endpoints: endpoints}, "leader", 60)
	expect(t, "the leader creates", leader.send("POST") != 0, true)
}

func TestCanceledRequestReportsItsContext(t *testing.T) {
	canceled, cancel := context.WithCancel(background)
	cancel()
	request, _ := http.NewRequestWithContext(canceled, http.MethodGet, "https://palisade/apis", nil)
	_, err := newElector(t, Config{}, "", 0).RoundTrip(request)
	expect(t, "the error is that of the context", errors.Is(err, context.Canceled), true)
}
