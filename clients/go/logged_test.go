// This file fails the run if the client logs something that no test expects. It logs the errors that it can't return.

package palisade

import (
	"fmt"
	"log"
	"os"
	"strings"
	"sync"
	"testing"
)

type errorLog struct {
	mutex         sync.Mutex
	expected      []string
	hasUnexpected bool
}

var logged errorLog

// allow lasts for the rest of the run, because finalizers and reports log in the background.
func (l *errorLog) allow(text string) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.expected = append(l.expected, text)
}

func (l *errorLog) Write(line []byte) (int, error) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	for _, text := range l.expected {
		if strings.Contains(string(line), text) {
			return len(line), nil
		}
	}
	l.hasUnexpected = true
	return fmt.Fprintf(os.Stderr, "LOGGED ERROR: %s", line)
}

func TestMain(m *testing.M) {
	log.SetOutput(&logged)
	code := m.Run()
	logged.mutex.Lock()
	if code != 0 || logged.hasUnexpected {
		os.Exit(1)
	}
}
