package palisade

import (
	"fmt"
	"strings"
	"testing"
)

func TestFormattingOmitsTheSequencer(t *testing.T) {
	const secret = "header.claims.signature"
	lock := &Lock{handle: &handle{acquisition: &acquisition{parts: []part{{grant: &grant{Sequencer: secret}}}}}}
	values := []any{lock, &LockSet{[]*Lock{lock}}, &Run{lock: lock}, &InheritedLock{held: holdFacts{Sequencer: secret}}, &LeaseTransport{sequencer: secret}}
	for _, value := range values {
		if text := fmt.Sprintf("%[1]v %+[1]v %#[1]v %[1]s", value); strings.Contains(text, secret) {
			t.Errorf("%T shows its sequencer", value)
		}
	}
}
