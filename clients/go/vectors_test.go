// These tests check the client against clients/vectors.json, which has test cases for the rules that all clients share.

package palisade

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"testing"
	"time"
)

const ms = time.Millisecond

// A vector has the fields of all cases in vectors.json. Its times are milliseconds. "Safe" is the length of the
// local lease, and "Steady" has readings of the monotonic clock.
type vector struct {
	Why, Title, Do    string
	Page              string
	Status, Count     int
	Shares            []int
	Sent, Renew, Poll time.Duration
	Steady, Wall      [2]time.Duration
	Answers           []vector
	TTL               time.Duration `json:"ttl_ms"`
	Safe              time.Duration `json:"safe_ms"`
	FirstSafe         time.Duration `json:"first_safe_ms"`
	RenewAfter        time.Duration `json:"renew_ms"`
	Remaining         time.Duration `json:"remaining_ms"`
	SafeUntil         time.Duration `json:"safe_until"`
}

func vectors(t *testing.T, name string) []vector { return casesOf[vector](t, name) }

func casesOf[T any](t *testing.T, name string) []T {
	var sections map[string]json.RawMessage
	var section struct{ Cases []T }
	must(t, json.Unmarshal([]byte(readFile(t, "../vectors.json")), &sections))
	must(t, json.Unmarshal(sections[name], &section))
	expect(t, "there are cases", len(section.Cases) > 0, true)
	return section.Cases
}

func TestRenewalIsDueWithinTheLease(t *testing.T) {
	for _, v := range vectors(t, "lease") {
		later := lease{safe: v.Safe * ms, renew: v.RenewAfter * ms}
		expect(t, "the time of a later renewal", later.untilRenewal(instant{}), v.RenewAfter*ms)
		first := lease{safe: v.FirstSafe * ms, renew: v.RenewAfter * ms}
		expect(t, "the first renewal is in time", first.untilRenewal(instant{}) < first.safe, true)
	}
}

func TestRemainingTimeUsesBothClocks(t *testing.T) {
	for _, v := range vectors(t, "remaining") {
		granted := lease{sent: instant{v.Steady[0] * ms, v.Wall[0] * ms}, safe: v.Safe * ms}
		expect(t, v.Why, granted.remaining(instant{v.Steady[1] * ms, v.Wall[1] * ms}), v.Remaining*ms)
	}
}

func TestLateResponseKeepsTheLongerLease(t *testing.T) {
	for _, v := range vectors(t, "renewals") {
		var current lease
		for _, answer := range v.Answers {
			sent := instant{answer.Sent * ms, answer.Sent * ms}
			current = current.extended(lease{sent: sent, safe: answer.Safe * ms}, sent)
		}
		expect(t, "the end of the lease", current.remaining(instant{}), v.SafeUntil*ms)
	}
}

// The hedge delay is how long the client waits for a node before it also asks the next one.
func TestHedgeDelayDependsOnTheTTL(t *testing.T) {
	for _, v := range vectors(t, "hedge_delay") {
		expect(t, "renew", renewHedgeDelay(v.TTL*ms)/ms, v.Renew)
		expect(t, "poll", pollHedgeDelay(v.TTL*ms)/ms, v.Poll)
	}
}

func TestResponsesAreClassified(t *testing.T) {
	for _, v := range vectors(t, "answers") {
		body := fmt.Sprintf(`{"title": %q}`, v.Title)
		if v.Page != "" {
			body = v.Page
		}
		reply, failure := decode("node", v.Status, []byte(body), instant{})
		action := "error"
		switch {
		case reply != nil:
			action = "done"
		case !failure.isFinal():
			action = "another node"
		case errors.Is(failure, ErrHeld):
			action = "timeout"
		case errors.Is(failure, ErrLost):
			action = "lost"
		}
		expect(t, fmt.Sprint(v.Status, v.Title), action, v.Do)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func expect[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

func readFile(t *testing.T, path string) string {
	content, err := os.ReadFile(path)
	must(t, err)
	return string(content)
}

func TestSharesAreThoseOfTheOtherClients(t *testing.T) {
	for _, v := range vectors(t, "shares") {
		for rank, want := range v.Shares {
			expect(t, "the share", share(v.Count, len(v.Shares), rank), want)
		}
	}
}
