package drivers

import (
	"fmt"
	"log"
	"os"
	"sync/atomic"
	"testing"
)

type errorLog struct{ lines atomic.Int64 }

func (l *errorLog) Write(line []byte) (int, error) {
	l.lines.Add(1)
	return fmt.Fprintf(os.Stderr, "LOGGED ERROR: %s", line)
}

// TestMain fails the run if anything is logged, because the client logs only the errors that it can't return.
func TestMain(m *testing.M) {
	logged := &errorLog{}
	log.SetOutput(logged)
	if code := m.Run(); code != 0 || logged.lines.Load() > 0 {
		os.Exit(1)
	}
}
