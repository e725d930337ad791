package palisade

import (
	"encoding/json"
	"fmt"
	"testing"
)

func TestStatementsHaveTheKindsOfTheOtherClients(t *testing.T) {
	var cases []struct {
		Stores []store
		SQL    string
		Kind   statementKind
	}
	must(t, json.Unmarshal([]byte(readFile(t, "../statements.json")), &cases))
	expect(t, "there are cases", len(cases) > 0, true)
	for _, each := range cases {
		for _, s := range each.Stores {
			expect(t, fmt.Sprintf("%q in %s", each.SQL, s), s.classify(each.SQL), each.Kind)
		}
	}
}
