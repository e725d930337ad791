// This file asks the cluster whether the sender of a sequencer still holds its lock. The nodes compare all fields.

package palisade

import (
	"context"
	"math"
	"strings"
	"unicode"
)

// The nodes refuse longer texts.
const lockBytesMax, sequencerBytesMax = 512, 4096

// An Expectation is a further condition that a sequencer must meet in [Client.Check].
type Expectation func(request map[string]any)

// ExpectExclusive rejects shared holders.
func ExpectExclusive() Expectation { return withField("mode", "exclusive") }

// ExpectShared rejects exclusive holders.
func ExpectShared() Expectation { return withField("mode", "shared") }

// ExpectSlot rejects the holders of all other slots. An ordinary lock has only slot 0.
func ExpectSlot(slot int) Expectation { return withField("slot", slot) }

// ExpectCapacity rejects a holder unless its slot is below this number.
func ExpectCapacity(slots int) Expectation { return withField("capacity", slots) }

// ExpectToken rejects the holders of all other tokens.
func ExpectToken(token int64) Expectation { return withField("token", token) }

func withField(field string, value any) Expectation {
	return func(request map[string]any) { request[field] = value }
}

// A CheckResult says whether a holder had its lock during [Client.Check].
type CheckResult struct {
	// State is current, superseded, ended, wrong_lock, invalid_signature, unknown_key or never_granted.
	State   string `json:"state"`
	Message string `json:"message"`
	// Token and the following fields are empty unless the sequencer is genuine, and matches what you have named.
	Token  int64  `json:"token"`
	Slot   int    `json:"slot"`
	Mode   string `json:"mode"`
	Client string `json:"client"`
}

// IsCurrent reports whether the holder had its lock. Reject its request otherwise.
func (r CheckResult) IsCurrent() bool { return r.State == "current" }

// Check asks the cluster whether the sender of a sequencer still holds the lock. An invalid sequencer is a result, and no error.
// The holder can lose the lock right after the call, so still compare the token in one step with your write.
//
// Concurrent checks share requests. A check fails after 15 s or when ctx ends, including the time that it spends queued.
func (c *Client) Check(ctx context.Context, sequencer, lock string, expectations ...Expectation) (CheckResult, error) {
	request := map[string]any{"sequencer": sequencer, "lock": lock}
	for _, expectation := range expectations {
		expectation(request)
	}
	if isBatchable(request) {
		return c.checks.check(ctx, toJSON(request))
	}
	reply, err := c.callLimited(ctx, "check_sequencer", request)
	if err != nil {
		return CheckResult{}, err
	}
	if reply.Result == nil {
		return CheckResult{}, unreachable("the response has no result of the check")
	}
	return *reply.Result, nil
}

// isBatchable reports whether a request is valid and means the same in a batch. There, one invalid item would fail all the
// others, and an empty lock name or a token of 0 would match any hold.
func isBatchable(request map[string]any) bool {
	for field, value := range request {
		if !isBatchableField(field, value) {
			return false
		}
	}
	// A token without a sequencer would be checked as an unsigned grant.
	sequencer, _ := request["sequencer"].(string)
	return sequencer != "" || request["token"] == nil
}

func isBatchableField(field string, value any) bool {
	text, isText := value.(string)
	number, isNumber := value.(int)
	switch field {
	case "sequencer":
		return isText && len(text) <= sequencerBytesMax && isVisible(text)
	case "lock":
		return text != "" && len(text) <= lockBytesMax && isVisible(text)
	case "mode":
		return text == "exclusive" || text == "shared"
	case "slot":
		return isNumber && 0 <= number && number <= math.MaxInt32
	case "capacity":
		return 1 <= number && number <= math.MaxInt32
	case "token":
		token, _ := value.(int64)
		return token >= 1
	}
	return false
}

// isVisible reports whether a text is valid UTF-8 without control characters or invisible ones.
func isVisible(text string) bool {
	for index := 0; index < len(text); index++ {
		if text[index] < ' ' || text[index] > '~' {
			return strings.IndexFunc(text, isHidden) < 0
		}
	}
	return true
}

func isHidden(r rune) bool {
	isIgnorable := unicode.In(r, unicode.Other_Default_Ignorable_Code_Point, unicode.Variation_Selector)
	return isIgnorable || r == unicode.ReplacementChar || !unicode.IsGraphic(r)
}
