//! Restores one, two or all disks from older images, and checks that no token, session ID or access token is issued twice.
//! Meanwhile the clocks are right, or one is far off. The last case has no rollback, but sets all clocks back.

use std::error::Error;
use std::time::Duration;

use palisade_core::command::{AccessChange, ChangeAccess, Command, NewCredential};
use palisade_core::ids::{LockName, Principal};
use palisade_core::reply::Reply;
use tokio::time::{sleep, timeout};

use super::machine::{Outcome, Stop, now};
use super::nodes::MachineAction;
use super::scenario::ROLLBACK_CASES;
use super::script::{SECOND, Stage};

const HOUR: i64 = 3_600;
const TEN_YEARS: i64 = 10 * 365 * 24 * HOUR;
const DAY_US: u64 = 24 * 3_600_000_000;

/// Returns the number of restored disks, whether the leader's machine is lost, and how many seconds each clock is ahead, starting
/// with the leader's.
fn case(seed: u64) -> (usize, bool, [i64; 3]) {
    let cases: [_; ROLLBACK_CASES as usize] = [
        (1, true, [0, 0, 0]),
        (2, true, [0, 0, 0]),
        (2, false, [0, 0, 0]),
        (3, false, [0, 0, 0]),
        (1, true, [0, TEN_YEARS, 0]),
        (3, false, [TEN_YEARS, 0, 0]),
        (3, false, [0, -HOUR, 0]),
        (0, false, [-HOUR, -HOUR, -HOUR]),
    ];
    cases[(seed % ROLLBACK_CASES) as usize]
}

pub(super) async fn play(stage: Stage) -> Outcome {
    let (restored, is_leader_lost, clocks) = case(stage.actor.world.scenario.seed);
    let first = stage.healthy().await?;
    let [leader, one, other] = [0, 1, 2].map(|role| (first + role) % 3);
    let mut numbers = Numbers { stage: &stage, highest: 0 };
    numbers.issue().await?;
    let images = [one, other, leader].map(|node| (node, stage.nodes.disk(node).image()));
    // One restored disk is enough if the other follower is behind, and the leader is lost.
    if restored == 1 {
        stage.stop(other, Stop::PowerFailure);
    }
    for _ in 0..3 {
        numbers.issue().await?;
    }
    (0..3).for_each(|node| stage.stop(node, Stop::PowerFailure));
    sleep(SECOND).await;
    images.iter().take(restored).for_each(|(node, image)| stage.nodes.disk(*node).restore(image));
    for (node, seconds) in [leader, one, other].into_iter().zip(clocks) {
        stage.nodes.set_wall_clock(node, seconds);
        if !is_leader_lost || node != leader {
            stage.nodes.enqueue(node, MachineAction::HoldDown(None));
        }
    }
    numbers.issue().await?;
    if !is_leader_lost {
        for _ in 0..2 {
            stage.restart(stage.healthy().await?).await;
            numbers.issue().await?;
        }
    }
    Ok(())
}

/// Checks that each number that the cluster issues is higher than all earlier ones, and not far ahead of the true time.
struct Numbers<'a> {
    stage: &'a Stage,
    highest: u64,
}

impl Numbers<'_> {
    async fn issue(&mut self) -> Outcome {
        let session = timeout(SECOND * 20, self.stage.new_client()?.open_session()).await??;
        self.note("session ID", session.id().0)?;
        let lock = LockName::new(&format!("probe-{}", now().as_millis()))?;
        let guard = session.lock(lock).acquire().await?;
        self.stage.actor.world.grants.lock().push(now());
        self.note("token", guard.token().get())?;
        session.close().await?;
        let generation = self.access_token().await?;
        self.note("generation of an access token", generation)
    }

    /// The simulated nodes have no cluster key, so their API would refuse to add a principal.
    async fn access_token(&self) -> Result<u64, Box<dyn Error>> {
        for _ in 0..100 {
            let principal = Principal::new(&format!("team-{}", now().as_millis()))?;
            let change = AccessChange::Add {
                credential: NewCredential { key: None, request_id: 0 },
                rights: Vec::new(),
            };
            if let Some(replica) = self.stage.nodes.leader().and_then(|node| self.stage.nodes.replica(node))
                && let Ok(committed) =
                    replica.propose(Command::ChangeAccess(ChangeAccess { principal, change })).await
                && let Reply::Issued { generation } = committed.reply
            {
                return Ok(generation);
            }
            sleep(Duration::from_millis(100)).await;
        }
        Err("no leader has added a principal".into())
    }

    fn note(&mut self, what: &str, number: u64) -> Outcome {
        let (earlier, time) =
            (std::mem::replace(&mut self.highest, number), self.stage.actor.host.clock.wall_micros());
        if number <= earlier {
            return Err(format!("the {what} {number} isn't above {earlier}, which was issued before").into());
        }
        if number > time + DAY_US {
            return Err(format!("the {what} {number} is more than a day ahead of the time {time}").into());
        }
        Ok(())
    }
}
