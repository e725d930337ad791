// This file notices that a member of a group gets no work done, and tells that from one bad shard.
//
// Work that returns early at about the same time is one round. A member is failing after three rounds, unless one of its shards has
// outlived the last two. Tokens serve as the clock, because they also compare with the grants of other members.

package palisade

import (
	"context"
	"time"
)

const (
	roundsMax = 3
	// Work has no result, so it counts as failed if it returns by itself sooner than returnsEarly.
	returnsEarly = 10 * time.Second
	restMin      = 30 * time.Second
	restMax      = 5 * time.Minute
)

type failures struct {
	rounds      int
	newestGrant int64
	// roundToken belongs to the first failed shard of the last round.
	roundToken int64
	// Shards up to the token roundEnd were granted before the last round failed.
	roundEnd int64
	// suspicion is the token of a shard since whose grant all work has failed, or 0.
	suspicion int64
}

// note takes in the end of a shard's work. oldestRunning is the lowest token among the other shards of the member, or 0.
func (f *failures) note(token int64, lasted time.Duration, wasStopped bool, oldestRunning int64) {
	if lasted >= returnsEarly {
		f.rounds = 0
		f.suspicion = 0
		return
	}
	if wasStopped || token <= f.roundEnd {
		return
	}
	previous := f.roundToken
	f.roundToken = token
	f.roundEnd = f.newestGrant
	f.rounds++
	if f.rounds >= roundsMax && (oldestRunning == 0 || oldestRunning >= previous) {
		f.suspicion = previous
	}
}

// A rest is a time for which a failing member stays out of its group.
type rest struct {
	length time.Duration
	end    time.Time
}

// next begins a rest. It is twice as long as this one, unless the member has worked for a long time since.
func (r rest) next() rest {
	length := restMin
	if time.Since(r.end) < restMax {
		length = shorter(2*r.length, restMax)
	}
	return rest{length, time.Now().Add(length)}
}

// wait returns at the end of the rest, or when the group has no members.
func (r rest) wait(ctx context.Context, c *Client, group string) {
	for ctx.Err() == nil && time.Now().Before(r.end) {
		if members, err := c.holders(ctx, group+"/members"); err == nil && len(members) == 0 {
			return
		}
		sleepWithin(ctx, memberInterval)
	}
}

func sleepWithin(ctx context.Context, length time.Duration) {
	timer := time.NewTimer(length)
	defer timer.Stop()
	select {
	case <-ctx.Done():
	case <-timer.C:
	}
}
