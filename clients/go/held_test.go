//go:build cluster

package palisade

import (
	"context"
	"database/sql"
	"errors"
	"testing"
)

// rejectWrite writes to a database that rejects the hold.
func rejectWrite(t *testing.T, hold Hold) error {
	tx := execerFunc(func(context.Context, string, ...any) (sql.Result, error) {
		return nil, errors.New("palisade: stale token 1, the lowest accepted is 9007199254740991")
	})
	return MySQLFence(t.Name()).Share(background, tx, hold)
}

func TestRejectionEndsOnlyItsOwnLock(t *testing.T) {
	client := connect(t)
	other, err := client.Lock(background, t.Name()+"/other")
	must(t, err)
	lock, err := client.Lock(background, t.Name())
	must(t, err)
	expect(t, "the write is rejected", isStale(rejectWrite(t, lock)), true)
	<-lock.Done()
	expect(t, "the lock is lost", errors.Is(lock.Unlock(), ErrLost), true)
	next, err := client.Lock(background, t.Name())
	must(t, err)
	must(t, next.Unlock())
	must(t, other.Unlock())
}

func TestRejectedRunIsNotRecorded(t *testing.T) {
	client := connect(t)
	_, err := client.Once(background, t.Name(), "today", func(_ context.Context, run *Run) error {
		_ = rejectWrite(t, run)
		return nil
	})
	expect(t, "the run is rejected", isStale(err), true)
	next, err := client.Lock(background, t.Name()+"/next")
	must(t, err)
	must(t, next.Unlock())
}

func TestFenceTakesAShardAsItIs(t *testing.T) {
	running, leave := context.WithCancel(background)
	defer leave()
	var rejection error
	must(t, connect(t).OwnShards(running, t.Name(), 1, func(ctx context.Context, shard *Lock) {
		if rejection = rejectWrite(t, shard); isStale(rejection) {
			<-ctx.Done()
		}
		leave()
	}))
	expect(t, "the shard's token reaches the database", isStale(rejection), true)
}
