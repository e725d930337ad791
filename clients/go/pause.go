// This file tells the cluster about a pause that has cost a session its locks.

package palisade

import (
	"context"
	"fmt"
	"time"
)

const (
	pauseReportTimeout = 2 * time.Second
	// pauseReportWait is how long Unlock waits for the report, because a stale holder usually exits next.
	pauseReportWait = 500 * time.Millisecond
)

// reportPauseLocked sends the report in the background. With wait_ms, the poll renews nothing.
func (s *session) reportPauseLocked() {
	body := fmt.Sprintf(`{"key":"%s","wait_ms":1,"remaining_ms":0,"pause_ms":%d}`, s.key, s.pause.Milliseconds())
	waiting, done := context.WithTimeout(context.Background(), pauseReportWait)
	s.pauseReported = waiting.Done()
	go func() {
		defer done()
		limits := limits{hedgeDelay: pauseReportWait / 2, timeout: pauseReportTimeout}
		// The usual response is that the session has expired.
		_, _ = s.cluster.call(context.Background(), "poll", []byte(body), limits)
	}()
}

func (s *session) awaitPauseReport() {
	s.mutex.Lock()
	reported := s.pauseReported
	s.mutex.Unlock()
	if reported != nil {
		<-reported
	}
}
