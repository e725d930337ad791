// This file asks the cluster whether the sender of a sequencer still holds its lock. The nodes compare all fields.

package palisade

import "context"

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
func (c *Client) Check(ctx context.Context, sequencer, lock string, expectations ...Expectation) (CheckResult, error) {
	request := map[string]any{"sequencer": sequencer, "lock": lock}
	for _, expectation := range expectations {
		expectation(request)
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
