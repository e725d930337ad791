//! Verifies uncached sequencers in batches, on other threads.
//!
//! Verifying a signature costs several times as much as the rest of a check. A flood of new or forged sequencers would otherwise
//! occupy the request thread, which also renews leases.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

use super::later::{ELSEWHERE_MIN, spare_cores};
use super::verifier::{KeySet, SequencerError, SequencerVerifier, Verified};

pub(crate) type Verification = Result<Verified, SequencerError>;

/// Without `--verifications-max`, the queue takes this many requests of any size.
const REQUESTS_MAX: usize = 64;
/// Beyond those, it takes requests while it has fewer sequencers than this, which leaves room for many small ones.
const SEQUENCERS_MAX: usize = 4_096;

/// The requests that wait or are being verified.
#[derive(Default)]
struct Load {
    requests: usize,
    sequencers: usize,
}

/// One request's part of the [`Load`], which ends when this is dropped.
struct Room {
    load: Arc<Mutex<Load>>,
    sequencers: usize,
}

impl Drop for Room {
    fn drop(&mut self) {
        let mut load = self.load.lock();
        load.requests -= 1;
        load.sequencers -= self.sequencers;
    }
}

/// The uncached sequencers of one request.
struct Job {
    texts: Vec<String>,
    keys: Arc<KeySet>,
    reply: oneshot::Sender<Vec<Verification>>,
    _room: Room,
}

pub(crate) struct VerificationQueue {
    pub(crate) verifier: SequencerVerifier,
    requests_max: Option<usize>,
    load: Arc<Mutex<Load>>,
    threads: Arc<Semaphore>,
    waiting: Mutex<Vec<Job>>,
}

impl VerificationQueue {
    pub(crate) fn new(verifier: SequencerVerifier, requests_max: Option<usize>) -> Arc<Self> {
        let (load, waiting) = Default::default();
        Arc::new(Self { verifier, requests_max, load, threads: spare_cores(), waiting })
    }

    /// Returns one result for each text, or `None` if the queue is full or the node is stopping.
    pub(crate) async fn verify(
        self: &Arc<Self>,
        texts: Vec<String>,
        keys: Arc<KeySet>,
    ) -> Option<Vec<Verification>> {
        let room = self.reserve(texts.len())?;
        let (reply, results) = oneshot::channel();
        self.push(Job { texts, keys, reply, _room: room });
        results.await.ok()
    }

    fn reserve(&self, sequencers: usize) -> Option<Room> {
        let mut load = self.load.lock();
        let has_room = match self.requests_max {
            Some(max) => load.requests < max,
            None => load.requests < REQUESTS_MAX || load.sequencers < SEQUENCERS_MAX,
        };
        has_room.then(|| {
            load.requests += 1;
            load.sequencers += sequencers;
            Room { load: self.load.clone(), sequencers }
        })
    }

    fn push(self: &Arc<Self>, job: Job) {
        let mut waiting = self.waiting.lock();
        if waiting.is_empty() {
            tokio::spawn(self.clone().run_next_batch());
        }
        waiting.push(job);
    }

    async fn run_next_batch(self: Arc<Self>) {
        let thread = self.threads.clone().acquire_owned().await;
        let jobs = std::mem::take(&mut *self.waiting.lock());
        if jobs.iter().map(|job| job.texts.len()).sum::<usize>() < ELSEWHERE_MIN {
            return self.run(jobs);
        }
        tokio::task::spawn_blocking(move || {
            let _thread = thread;
            self.run(jobs);
        });
    }

    /// Replies only after the last job, so that the whole batch shares one leadership confirmation.
    fn run(&self, jobs: Vec<Job>) {
        let mut finished = Vec::with_capacity(jobs.len());
        for job in jobs.into_iter().filter(|job| !job.reply.is_closed()) {
            let results = job.texts.iter().map(|text| self.verifier.verify(text, &job.keys)).collect();
            finished.push((job.reply, results));
        }
        for (reply, results) in finished {
            let _ = reply.send(results);
        }
    }
}
