package drivers

import (
	"testing"
	"time"

	"palisade.example/palisade"
)

func TestEachLockOfASetHasItsOwnMark(t *testing.T) {
	db := open(t, "postgres")
	set := must(client.LockAll(ctx, []string{newName(), newName()}))
	defer set.Unlock()
	first, second := set.Locks()[0], set.Locks()[1]
	both := fence.Attach(fence.Attach(ctx, first), second)
	must(db.ExecContext(both, insert))
	expect(t, claims(first)+claims(second), "11")
	// The client still believes in its lease, as after a pause, so only the database can reject the write.
	overtake(second)
	expectError(t, errorOf(db.ExecContext(fence.Attach(ctx, second), insert)), palisade.ErrLost)
	expectError(t, errorOf(db.ExecContext(fence.Attach(ctx, first), insert)), palisade.ErrLost)
	expectError(t, set.Unlock(), palisade.ErrLost)
	expect(t, takeOrders(), 1)
}

func TestLostSetCannotWriteAfterItsSuccessor(t *testing.T) {
	db, name := open(t, "postgres"), newName()
	set := must(client.LockAll(ctx, []string{newName(), name}, palisade.HoldMax(time.Second), palisade.LockDelay(0)))
	defer set.Unlock()
	stale := fence.Attach(ctx, set.Lock(name))
	<-set.Done()
	successor := must(client.Lock(ctx, name))
	defer successor.Unlock()
	must(db.ExecContext(fence.Attach(ctx, successor), insert))
	expectError(t, errorOf(db.ExecContext(stale, insert)), palisade.ErrLost)
	expect(t, takeOrders(), 1)
}
