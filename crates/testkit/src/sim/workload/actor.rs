//! What each client of a simulation has: its machine, random numbers, and access to the history and the protected resources.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use palisade_client::{Client, ClientConfig, LockGuard, Token};
use palisade_core::ids::ClientName;
use palisade_fence::admit::admit;
use palisade_host::Host;
use tokio::time::sleep;

use crate::history::{Call, Hold, Told};
use crate::sim::dice::Dice;
use crate::sim::machine::{Outcome, Sim, WallOffset, now};
use crate::sim::node::client_address;
use crate::sim::world::World;

/// The shortest possible TTL, so that sessions expire during a run.
pub(super) const TTL: Duration = Duration::from_secs(2);
/// Time between two writes of a holder.
const WRITE_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone)]
pub(crate) struct Actor {
    pub(crate) world: World,
    pub(crate) host: Host,
    pub(crate) dice: Arc<Dice>,
    pub(super) name: String,
    /// The speed of its clock.
    speed: f64,
}

pub(super) fn hold_of(guard: &LockGuard) -> Hold {
    Hold { lock: guard.lock().as_str().to_owned(), slot: guard.slot().0, token: guard.token().get() }
}

impl Actor {
    /// Starts a client on the machine `name`, and returns this name.
    pub(crate) fn start<F>(sim: &mut Sim, world: &World, name: &str, main: impl FnOnce(Self) -> F) -> String
    where
        F: Future<Output = Outcome> + 'static,
    {
        let (dice, speed) = (world.dice(name), world.scenario.client_speed(name));
        let host = world.host(name, Dice::new(dice.next(), "entropy"), WallOffset::default());
        sim.start_client(
            name,
            speed,
            main(Self { world: world.clone(), host, dice: Arc::new(dice), name: name.to_owned(), speed }),
        );
        name.to_owned()
    }

    pub(super) fn continues(&self) -> bool {
        now() < self.world.scenario.end()
    }

    /// Waits between two calls, for a random time in milliseconds. In a long run, the time is longer.
    pub(super) async fn pause(&self, min: u64, max: u64) {
        sleep(self.dice.millis(min, max) * if self.world.scenario.is_long { 10 } else { 1 }).await;
    }

    pub(super) fn new_key(&self) -> String {
        format!("{:032x}", self.dice.next())
    }

    pub(super) fn connect(&self) -> Result<Client, Box<dyn Error>> {
        let mut config = ClientConfig::new((0..self.world.scenario.nodes).map(client_address));
        (config.name, config.ttl) = (ClientName::new(&self.name)?, TTL);
        // If a client doesn't reconnect to the leader, a follower relays its requests.
        config.follow_leader = self.dice.one_in(2);
        Ok(Client::with_host(config, self.host.clone())?)
    }

    /// Records a call that ends now.
    pub(super) fn told(&self, start: Duration, told: Told) {
        self.record(start, now(), told);
    }

    pub(super) fn unknown(&self, start: Duration, call: &str) {
        self.told(start, Told::Unknown { call: call.to_owned() });
    }

    fn record(&self, start: Duration, end: Duration, told: Told) {
        if matches!(told, Told::Granted { .. }) {
            self.world.grants.lock().push(end);
        }
        self.world.history.lock().called(Call { client: self.name.clone(), start, end, told });
    }

    /// Writes to the resources of these holds, which may be shared, as long as `lease` returns a time. That is how long the
    /// holder may still rely on them, by its own clock.
    pub(super) async fn work(&self, holds: &[(Hold, bool)], mut lease: impl FnMut() -> Option<Duration>) {
        let (start, mut relies_until) = (now(), None);
        while let Some(left) = lease().filter(|left| !left.is_zero()) {
            relies_until = Some(now() + left.div_f64(self.speed));
            holds.iter().for_each(|(hold, _)| self.write(hold));
            sleep(left.min(WRITE_INTERVAL)).await;
        }
        let Some(relies_until) = relies_until else { return };
        for (hold, shared) in holds.iter().cloned() {
            self.record(start, now().min(relies_until), Told::Used { hold, shared });
        }
    }

    /// Writes to a protected resource, which checks the token.
    pub(super) fn write(&self, hold: &Hold) {
        let Some(token) = Token::new(hold.token) else { return };
        let (mut marks, slot) = (self.world.marks.lock(), (hold.lock.clone(), hold.slot));
        let accepted =
            admit(marks.get(&slot).copied(), None, token).map(|mark| marks.insert(slot, mark)).is_ok();
        self.told(now(), Told::Wrote { hold: hold.clone(), accepted });
    }
}
