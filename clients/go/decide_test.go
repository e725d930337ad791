// These tests check the decisions after a batch and the record of Once against clients/vectors.json.

package palisade

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"
)

func TestEachOutcomeHasItsDecision(t *testing.T) {
	type decision struct {
		Scope, Title                string
		Status                      int
		Alone, Stuck                bool
		TimedOut                    bool `json:"timed_out"`
		SessionOver                 bool `json:"session_over"`
		Try, Wait, Patient, Release action
	}
	for _, v := range casesOf[decision](t, "decisions") {
		s := situation{isWholeCall: v.Scope == "call", isAlone: v.Alone, isSessionOver: v.SessionOver, isStuck: v.Stuck}
		if v.Status != 200 {
			s.failure = &Error{Name: v.Title, status: v.Status, hasTimedOut: v.TimedOut}
		}
		for kind, want := range map[requestKind]action{tryRequest: v.Try, waitRequest: v.Wait, patientRequest: v.Patient, releaseRequest: v.Release} {
			if s.kind = kind; want != "" {
				expect(t, fmt.Sprintf("%s in %+v", kind, v), decide(s), want)
			}
		}
	}
}

func TestOnlyRenewalsMakeAReleaseStuck(t *testing.T) {
	type timing struct {
		TTL     time.Duration `json:"ttl_ms"`
		Failure time.Duration `json:"first_failure"`
		Renewal time.Duration `json:"renewal_sent"`
		Stuck   bool
	}
	for _, v := range casesOf[timing](t, "stuck") {
		expect(t, fmt.Sprint(v), isStuck((v.Renewal-v.Failure)*ms, v.TTL*ms), v.Stuck)
	}
}

type onceCase struct {
	Text, Checkpoint, Key, Do, Saved, Fill string
	Times, Kept                            int
	Valid                                  bool
}

func TestKeysOfOnceAreChecked(t *testing.T) {
	for _, v := range casesOf[onceCase](t, "once_keys") {
		expect(t, fmt.Sprintf("%+v", v), checkOnce(strings.Repeat(v.Text, v.Times), nil) == nil, v.Valid)
	}
	expect(t, "invalid UTF-8 is refused", checkOnce("\xff", nil) != nil, true)
	expect(t, "a shared lock is refused", checkOnce("key", []Option{Shared()}) != nil, true)
}

func TestRecordsAreThoseOfTheOtherClients(t *testing.T) {
	for _, v := range casesOf[onceCase](t, "once_records") {
		if v.Checkpoint == "" {
			v.Checkpoint = "[]"
		}
		keys, err := parseRecord("job", v.Checkpoint)
		expect(t, v.Checkpoint+" is refused", err != nil, v.Do == "refuse")
		expect(t, v.Checkpoint+" has the key", contains(keys, v.Key), v.Do == "skip")
		if v.Do == "run" {
			expect(t, "the record", withKey(keys, v.Key), v.Saved)
		}
	}
}

func TestRecordKeepsTheNewestKeysThatFit(t *testing.T) {
	for _, v := range casesOf[onceCase](t, "once_limits") {
		var all, kept []string
		for run := 0; run < 100; run++ {
			key := strconv.Itoa(run)
			key += strings.Repeat(v.Fill, (onceKeyBytesMax-len(key))/len(v.Fill))
			all = append(all, key)
			must(t, json.Unmarshal([]byte(withKey(kept, key)), &kept))
		}
		expect(t, "the keys with "+v.Fill, fmt.Sprint(kept), fmt.Sprint(all[100-v.Kept:]))
	}
}
