//! Tells the live members of a group from the seats of dead ones, and derives how many shards this member should have.
//!
//! A seat outlives its process by up to a TTL, and so do its requests in the queue. The only sign of life is that its lease grows
//! between two reads. docs/use/shards.md has the rules, which are the same in all clients.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::time::Duration;

use palisade_proto::v1;
use tokio::time::Instant;

/// A lease must grow by more than this to count as renewed, because clocks differ in speed.
const RENEWAL_MIN: Duration = Duration::from_millis(100);
/// After a seat has come or gone, a member renews its lease with this many reads, so that the others soon see that it is alive.
const PROOF_READS: u64 = 4;

/// One held slot of `GROUP/members`, as a read shows it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sighting {
    pub(super) token: u64,
    pub(super) session: u64,
    pub(super) lease: Duration,
}

/// What this member knows about a seat. Reads are numbered from 1.
#[derive(Debug)]
struct Seat {
    session: u64,
    lease: Duration,
    lease_longest: Duration,
    /// The latest time at which the lease ends, unless it is renewed.
    expires: Instant,
    first_read: u64,
    /// The lease was renewed after this read.
    renewed_after: u64,
    /// The last read in which an older seat looked dead, or 0. This seat may then belong to a process that keeps restarting.
    doubted_in: u64,
    /// The seat has outlived all older seats that are dead. Only then do the others make room for it.
    is_established: bool,
}

impl Seat {
    /// A live member renews after a third of its TTL.
    fn is_overdue(&self) -> bool {
        self.lease < self.lease_longest / 2
    }
}

/// How many shards a member should have. Invariant: `wanted <= kept`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Target {
    /// It requests shards until it has this many.
    pub(super) wanted: usize,
    /// It gives up the shards beyond this number.
    pub(super) kept: usize,
}

#[derive(Debug)]
pub(super) struct Roster {
    count: usize,
    own_token: u64,
    /// By token, so the oldest comes first.
    seats: BTreeMap<u64, Seat>,
    reads: u64,
    changed_in: u64,
}

impl Roster {
    pub(super) fn new(count: usize, own_token: u64) -> Self {
        Self { count, own_token, seats: BTreeMap::new(), reads: 0, changed_in: 0 }
    }

    /// Takes in a read of the seats, which the cluster has served at some moment of `during`.
    pub(super) fn update(&mut self, sightings: &[Sighting], during: &Range<Instant>) {
        self.reads += 1;
        let mut earlier = std::mem::take(&mut self.seats);
        for &Sighting { token, session, lease } in sightings {
            let expires = during.end + lease;
            let mut seat = earlier.remove(&token).unwrap_or(Seat {
                session,
                lease,
                lease_longest: lease,
                expires,
                first_read: self.reads,
                renewed_after: 0,
                doubted_in: 0,
                is_established: false,
            });
            if during.start + lease > seat.expires + RENEWAL_MIN {
                seat.renewed_after = self.reads - 1;
            }
            seat.lease = lease;
            seat.lease_longest = seat.lease_longest.max(lease);
            seat.expires = expires;
            self.seats.insert(token, seat);
        }
        if !earlier.is_empty() || self.seats.values().any(|seat| seat.first_read == self.reads) {
            self.changed_in = self.reads;
        }
        self.establish();
    }

    fn establish(&mut self) {
        // The renewal and the lease of each older seat of another member.
        let mut older: Vec<(u64, Duration)> = Vec::new();
        for (&token, seat) in &mut self.seats {
            let is_own = token == self.own_token;
            if !seat.is_established {
                let silent = older.iter().filter(|(renewed_after, _)| *renewed_after < seat.first_read);
                match silent.map(|(_, lease)| *lease).min() {
                    Some(lease) if lease < seat.lease_longest / 2 => seat.doubted_in = self.reads,
                    Some(_) => {}
                    None => seat.is_established = is_own || seat.renewed_after >= seat.doubted_in,
                }
            }
            if !is_own {
                older.push((seat.renewed_after, seat.lease));
            }
        }
    }

    pub(super) fn must_prove_life(&self) -> bool {
        self.reads < self.changed_in + PROOF_READS
    }

    /// Returns the sessions among which the shards are divided, with their shares. The oldest comes first.
    fn shares(&self) -> Vec<(u64, usize)> {
        let counts = |token: u64, seat: &Seat| {
            token == self.own_token || (!seat.is_overdue() && (seat.is_established || token < self.own_token))
        };
        let members: Vec<&Seat> =
            self.seats.iter().filter(|(token, seat)| counts(**token, seat)).map(|(_, seat)| seat).collect();
        let ranks = members.iter().enumerate();
        ranks.map(|(rank, seat)| (seat.session, share(self.count, members.len(), rank))).collect()
    }

    /// Returns whether [`Roster::target`] needs the state of the shards. A group at rest doesn't read it, because it can be large.
    pub(super) fn needs_shards(&self, owned: usize) -> bool {
        self.target(None).is_some_and(|target| owned > target.wanted)
    }

    /// Returns `None` if the cluster doesn't list this member.
    pub(super) fn target(&self, shards: Option<&v1::Lock>) -> Option<Target> {
        let own = self.seats.get(&self.own_token)?;
        let shares = self.shares();
        let share = shares.iter().find(|(session, _)| *session == own.session)?.1;
        // If this process dies soon, its requests would take shards for a whole lease and lock-delay.
        let is_on_probation = !own.is_established && own.doubted_in > 0;
        let mut target = Target { wanted: if is_on_probation { 0 } else { share }, kept: self.count };
        let Some(shards) = shards else { return Some(target) };
        let held = held_by_session(shards);
        let held_by = |session: u64| held.get(&session).copied().unwrap_or(0);

        // The oldest members give first, so that two don't give up a shard for the same request.
        let mut requests = self.live_requests(shards, &shares, held_by);
        for &(session, share) in &shares {
            let given = held_by(session).saturating_sub(share).min(requests);
            requests -= given;
            if session == own.session && given > 0 {
                target.kept = held_by(session) - given;
            }
        }
        Some(target)
    }

    /// Counts the requests at the head of the queue that deserve a shard. A released shard would go to the first other one.
    fn live_requests(
        &self,
        shards: &v1::Lock,
        shares: &[(u64, usize)],
        held_by: impl Fn(u64) -> usize,
    ) -> usize {
        let shares: HashMap<u64, usize> = shares.iter().copied().collect();
        let is_below_share = |session| shares.get(&session).is_some_and(|share| held_by(session) < *share);
        let deserves: HashMap<u64, bool> = self
            .seats
            .values()
            .map(|seat| (seat.session, seat.is_established && is_below_share(seat.session)))
            .collect();
        shards.queue.iter().take_while(|waiter| deserves.get(&waiter.session) != Some(&false)).count()
    }

    /// Returns whether another member has nothing to do, or has kept a shard since before the grant with this token.
    pub(super) fn has_better_member(&self, shards: &v1::Lock, token: u64) -> bool {
        let own = self.seats.get(&self.own_token).map(|seat| seat.session);
        let others: HashMap<u64, usize> =
            self.shares().into_iter().filter(|(session, _)| Some(*session) != own).collect();
        others.values().any(|share| *share == 0)
            || owners(shards).any(|owner| owner.token < token && others.contains_key(&owner.session))
    }
}

fn owners(shards: &v1::Lock) -> impl Iterator<Item = &v1::Holder> {
    shards.slots.iter().filter_map(|slot| slot.held.as_ref()?.holders.first())
}

fn held_by_session(shards: &v1::Lock) -> HashMap<u64, usize> {
    let mut held = HashMap::new();
    for owner in owners(shards) {
        *held.entry(owner.session).or_default() += 1;
    }
    held
}

/// Returns the number of shards of a member. The oldest member has rank 0. A join raises no share, and a departure lowers none.
fn share(count: usize, members: usize, rank: usize) -> usize {
    count / members + usize::from(rank < count % members)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn shares_are_those_of_the_other_clients() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients/vectors.json");
        let vectors: Value = serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap();
        for case in vectors["shares"]["cases"].as_array().unwrap() {
            let (count, members) =
                (case["count"].as_u64().unwrap(), case["shares"].as_array().unwrap().len());
            let shares: Vec<usize> = (0..members).map(|rank| share(count as usize, members, rank)).collect();
            assert_eq!(json!(shares), case["shares"]);
        }
    }

    #[test]
    fn a_join_raises_no_share_and_a_departure_lowers_none() {
        for (count, members) in (1..70).flat_map(|count| (1..70).map(move |members| (count, members))) {
            for rank in 0..members {
                assert!(share(count, members + 1, rank) <= share(count, members, rank));
                assert!(share(count, members + 1, rank + 1) <= share(count, members, rank));
            }
        }
    }

    /// Returns the view of the member with token 1 of 12 shards. Each read lists tokens and leases, a second after the last one.
    fn after(reads: &[&[(u64, u64)]]) -> Roster {
        let mut roster = Roster::new(12, 1);
        let mut now = Instant::now();
        for read in reads {
            let sighting =
                |&(token, seconds)| Sighting { token, session: token, lease: Duration::from_secs(seconds) };
            roster.update(&read.iter().map(sighting).collect::<Vec<_>>(), &(now..now));
            now += Duration::from_secs(1);
        }
        roster
    }

    fn shards(owners: &[(u64, usize)], queue: &[u64]) -> v1::Lock {
        let slot = |session| {
            let holders = vec![v1::Holder { session, ..v1::Holder::default() }];
            v1::Slot {
                held: Some(v1::HeldSlot { holders, ..v1::HeldSlot::default() }),
                ..v1::Slot::default()
            }
        };
        v1::Lock {
            slots: owners.iter().flat_map(|&(session, held)| vec![slot(session); held]).collect(),
            queue: queue.iter().map(|&session| v1::Waiter { session, ..v1::Waiter::default() }).collect(),
            ..v1::Lock::default()
        }
    }

    fn target(roster: &Roster, shards: &v1::Lock) -> (usize, usize) {
        let target = roster.target(Some(shards)).unwrap();
        (target.wanted, target.kept)
    }

    #[test]
    fn newcomer_gets_shards_once_the_older_seats_are_renewed() {
        let joined = [(1, 10), (2, 10), (3, 10)];
        let state = shards(&[(1, 6), (2, 6)], &[3; 4]);
        assert_eq!(target(&after(&[&joined, &[(1, 10), (2, 9), (3, 10)]]), &state), (6, 12));
        assert_eq!(target(&after(&[&joined, &joined]), &state), (4, 4));
    }

    #[test]
    fn shards_are_given_up_only_for_live_requests() {
        let roster = after(&[&[(1, 10), (2, 10), (3, 10)]]);
        assert_eq!(target(&roster, &shards(&[(1, 12)], &[])), (6, 12));
        assert_eq!(target(&roster, &shards(&[(1, 12)], &[2, 2, 3, 2])), (6, 10));
    }

    #[test]
    fn successor_of_a_dead_seat_must_renew_after_it() {
        let dying: [&[_]; 3] = [&[(1, 10), (2, 2), (3, 10)], &[(1, 10), (2, 1), (3, 9)], &[(1, 10), (3, 8)]];
        let state = shards(&[(1, 12)], &[3; 6]);
        assert_eq!(target(&after(&dying), &state), (12, 12));
        assert_eq!(target(&after(&[&dying[..], &[&[(1, 10), (3, 10)]]].concat()), &state), (6, 6));
    }
}
