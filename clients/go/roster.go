// This file tells the live members of a group from the seats of dead ones, and derives how many shards this member should have.
//
// A seat outlives its process by up to a TTL, and so do its requests in the queue. The only sign of life is that its lease grows
// between two reads. docs/use/shards.md has the rules, which are the same in all clients.

package palisade

import "time"

const (
	// A lease must grow by more than renewalMin to count as renewed, because clocks differ in speed.
	renewalMin = 100 * time.Millisecond
	// After a seat has come or gone, a member renews its lease with proofReads reads, so that the others soon see that it is alive.
	proofReads = 4
)

// A seat is what this member knows about one held slot of GROUP/members. Reads are numbered from 1.
type seat struct {
	token, session      int64
	lease, leaseLongest time.Duration
	// expires is the latest time at which the lease ends, unless it is renewed.
	expires   time.Time
	firstRead int
	// The lease was renewed after the read renewedAfter.
	renewedAfter int
	// doubtedIn is the last read in which an older seat looked dead, or 0. This seat may then belong to a process that keeps
	// restarting.
	doubtedIn int
	// isEstablished is set once the seat has outlived all older seats that are dead. Only then do the others make room for it.
	isEstablished bool
}

// isOverdue relies on live members renewing after a third of their TTL.
func (s *seat) isOverdue() bool { return s.lease < s.leaseLongest/2 }

// A target makes a member request shards until it has wanted, and give up those beyond kept.
type target struct{ wanted, kept int }

type roster struct {
	count    int
	ownToken int64
	// seats has the oldest first.
	seats []*seat
	// own is nil if the cluster doesn't list this member.
	own              *seat
	reads, changedIn int
}

// update takes in a read of the seats. The oldest must come first.
func (r *roster) update(slots []heldSlot, sent, received time.Time) {
	r.reads++
	earlier := map[int64]*seat{}
	for _, s := range r.seats {
		earlier[s.token] = s
	}
	if len(slots) != len(earlier) {
		r.changedIn = r.reads
	}
	r.seats = nil
	r.own = nil
	for _, held := range slots {
		lease := time.Duration(held.LeaseRemainingMs) * time.Millisecond
		s := earlier[held.Token]
		if s == nil {
			s = &seat{token: held.Token, session: held.Holders[0].Session, firstRead: r.reads}
			r.changedIn = r.reads
		} else if sent.Add(lease).After(s.expires.Add(renewalMin)) {
			s.renewedAfter = r.reads - 1
		}
		s.lease = lease
		if lease > s.leaseLongest {
			s.leaseLongest = lease
		}
		s.expires = received.Add(lease)
		if s.token == r.ownToken {
			r.own = s
		}
		r.establish(s)
		r.seats = append(r.seats, s)
	}
}

// establish compares a seat with the older ones, which are all that r.seats has so far.
func (r *roster) establish(s *seat) {
	if s.isEstablished {
		return
	}
	hasSilentSeat := false
	for _, older := range r.seats {
		if older == r.own || older.renewedAfter >= s.firstRead {
			continue
		}
		hasSilentSeat = true
		if older.lease < s.leaseLongest/2 {
			s.doubtedIn = r.reads
		}
	}
	s.isEstablished = !hasSilentSeat && (s == r.own || s.renewedAfter >= s.doubtedIn)
}

func (r *roster) mustProveLife() bool { return r.reads < r.changedIn+proofReads }

// shares returns the shares of the sessions among which the shards are divided.
func (r *roster) shares() map[int64]int {
	var sessions []int64
	for _, s := range r.seats {
		if s == r.own || !s.isOverdue() && (s.isEstablished || s.token < r.ownToken) {
			sessions = append(sessions, s.session)
		}
	}
	shares := map[int64]int{}
	for rank, session := range sessions {
		shares[session] = share(r.count, len(sessions), rank)
	}
	return shares
}

// share returns the number of shards of a member. The oldest member has rank 0. A join raises no share, and a departure lowers none.
func share(count, members, rank int) int {
	if rank < count%members {
		return count/members + 1
	}
	return count / members
}

// needsShards reports whether target needs the state of the shards. A group at rest doesn't read it, because it can be large.
func (r *roster) needsShards(owned int) bool {
	return len(r.shares()) < len(r.seats) || owned > r.target(nil).wanted
}

// target needs r.own. shards may be nil.
func (r *roster) target(shards *lockState) target {
	shares := r.shares()
	result := target{wanted: shares[r.own.session], kept: r.count}
	// If this process dies soon, its requests would take shards for a whole lease and lock-delay.
	if !r.own.isEstablished && r.own.doubtedIn > 0 {
		result.wanted = 0
	}
	if shards == nil {
		return result
	}
	held := map[int64]int{}
	for _, slot := range shards.Slots {
		if len(slot.Held.Holders) > 0 {
			held[slot.Held.Holders[0].Session]++
		}
	}
	if given := r.shardsToGive(shards, shares, held); given > 0 {
		result.kept = held[r.own.session] - given
	}
	return result
}

// shardsToGive lets the oldest members give first, so that two don't give up a shard for the same request.
func (r *roster) shardsToGive(shards *lockState, shares, held map[int64]int) int {
	requests := r.liveRequests(shards, shares, held)
	for _, s := range r.seats {
		itsShare, isCounted := shares[s.session]
		given := held[s.session] - itsShare
		if !isCounted || given < 0 {
			continue
		}
		if given > requests {
			given = requests
		}
		if s == r.own {
			return given
		}
		requests -= given
	}
	return 0
}

// liveRequests counts the requests at the head of the queue that deserve a shard. A released shard would go to the first other one.
func (r *roster) liveRequests(shards *lockState, shares, held map[int64]int) int {
	isBlocking := map[int64]bool{}
	for _, s := range r.seats {
		isBlocking[s.session] = !s.isEstablished || held[s.session] >= shares[s.session]
	}
	for index, waiter := range shards.Queue {
		if isBlocking[waiter.Session] {
			return index
		}
	}
	return len(shards.Queue)
}

// hasBetterMember reports whether another member has nothing to do, or has kept a shard since before the grant with this token.
func (r *roster) hasBetterMember(shards *lockState, token int64) bool {
	others := r.shares()
	delete(others, r.own.session)
	for _, itsShare := range others {
		if itsShare == 0 {
			return true
		}
	}
	for _, slot := range shards.Slots {
		for _, owner := range slot.Held.Holders {
			if _, isOther := others[owner.Session]; isOther && owner.Token < token {
				return true
			}
		}
	}
	return false
}
