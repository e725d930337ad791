//go:generate sh -c "for file in pool querier tx; do sed s/v5/v4/g pgxv5/${DOLLAR}file.go > pgxv4/${DOLLAR}file.go; done"

package palisade

import (
	"strings"
	"testing"
)

// tests/suites/wrappers runs the package for pgx 4, which Debian has.
func TestBothVersionsOfPgxHaveTheSameWrapper(t *testing.T) {
	for _, file := range []string{"pool.go", "querier.go", "tx.go"} {
		want := strings.ReplaceAll(readFile(t, "pgxv5/"+file), "v5", "v4")
		expect(t, "`go generate` has copied pgxv5/"+file, readFile(t, "pgxv4/"+file) == want, true)
	}
}
