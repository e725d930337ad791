//! Verifies uncached sequencers in batches, on other threads.
//!
//! Verifying a signature costs several times as much as the rest of a check. A flood of new or forged sequencers would otherwise
//! occupy the request thread, which also renews leases.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::later::{ELSEWHERE_MIN, spare_cores};
use super::verifier::{KeySet, SequencerError, SequencerVerifier, Verified};

pub(crate) type Verification = Result<Verified, SequencerError>;

/// The uncached sequencers of one request.
struct Job {
    texts: Vec<String>,
    keys: Arc<KeySet>,
    reply: oneshot::Sender<Vec<Verification>>,
    _room: OwnedSemaphorePermit,
}

pub(crate) struct VerificationQueue {
    pub(crate) verifier: SequencerVerifier,
    /// One permit for each sequencer that may wait.
    room: Arc<Semaphore>,
    threads: Arc<Semaphore>,
    waiting: Mutex<Vec<Job>>,
}

impl VerificationQueue {
    pub(crate) fn new(verifier: SequencerVerifier, room: Arc<Semaphore>) -> Arc<Self> {
        Arc::new(Self { verifier, room, threads: spare_cores(), waiting: Mutex::default() })
    }

    /// Returns one result for each text, or `None` if the queue is full or the node is stopping.
    pub(crate) async fn verify(
        self: &Arc<Self>,
        texts: Vec<String>,
        keys: Arc<KeySet>,
    ) -> Option<Vec<Verification>> {
        // Accept a request that fits only partly. Otherwise, one that is larger than the limit could never succeed.
        let permits = texts.len().min(self.room.available_permits()).max(1);
        let room = self.room.clone().try_acquire_many_owned(u32::try_from(permits).ok()?).ok()?;
        let (reply, results) = oneshot::channel();
        self.push(Job { texts, keys, reply, _room: room });
        results.await.ok()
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
