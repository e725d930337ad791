//! Fetches the cluster's keys again when a sequencer has an unknown key, and at regular intervals.
//!
//! There is at most one fetch at a time, and a pause after each one. So an attacker who sends invented key IDs causes at most one
//! fetch per pause. The caller provides the function that fetches, because this crate has no code that calls the cluster.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{fmt, io, thread};

use super::KeySet;
use crate::verifier::Verifier;

/// Default of [`RefreshTiming::min_pause`].
pub const PAUSE: Duration = Duration::from_secs(2);
/// Default of [`RefreshTiming::max_age`].
///
/// A key that was removed from the cluster is still trusted for about this time, or longer if fetches fail. During a key
/// rotation, the admin waits this long before the new key signs, so that all resources have fetched it (docs/secure/key-rotation.md).
pub const AGE_MAX: Duration = Duration::from_secs(300);

/// Limits how often the keys are fetched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RefreshTiming {
    /// Minimum time between the end of a fetch and the next one. A failed fetch is repeated after this time.
    pub min_pause: Duration,
    /// The keys are fetched again after this time, even if nobody requests it.
    pub max_age: Duration,
}

impl Default for RefreshTiming {
    fn default() -> Self {
        Self { min_pause: PAUSE, max_age: AGE_MAX }
    }
}

/// Updates the keys of a [`Verifier`] in a background thread, until it is dropped.
pub struct KeyRefresh {
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    requested: bool,
    stopped: bool,
    fetches: u64,
}

impl KeyRefresh {
    /// Starts the thread. It calls `fetch` to get the cluster's keys from any node. The first fetch happens only after
    /// `max_age` or `request_refresh`, so the verifier should already have keys.
    ///
    /// `fetch` may block. If it fails, it should log the reason and return `None`; then the verifier keeps its current keys. An
    /// empty key set counts as a failure.
    ///
    /// # Errors
    ///
    /// Fails if the system can't start a thread.
    pub fn start(
        verifier: Arc<Verifier>,
        timing: RefreshTiming,
        fetch: impl FnMut() -> Option<KeySet> + Send + 'static,
    ) -> io::Result<Self> {
        let shared = Arc::new(Shared::default());
        let in_thread = Arc::clone(&shared);
        // The thread is never joined. It may be inside `fetch`, and `fetch` may depend on the thread that drops this value.
        thread::Builder::new()
            .name("palisade-keys".to_owned())
            .spawn(move || in_thread.run(timing, &verifier, fetch))?;
        Ok(Self { shared })
    }

    /// Requests a fetch and returns immediately. Call it after [`FenceError::UnknownKey`](crate::error::FenceError::UnknownKey).
    pub fn request_refresh(&self) {
        let mut state = self.shared.state();
        // If a fetch is requested already, the thread has been woken.
        if !state.requested {
            state.requested = true;
            self.shared.changed.notify_all();
        }
    }

    /// Returns the number of fetches so far, including failed ones.
    pub fn fetches(&self) -> u64 {
        self.shared.state().fetches
    }
}

impl Drop for KeyRefresh {
    fn drop(&mut self) {
        self.shared.state().stopped = true;
        self.shared.changed.notify_all();
    }
}

impl fmt::Debug for KeyRefresh {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyRefresh").field("fetches", &self.fetches()).finish()
    }
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn run(&self, timing: RefreshTiming, verifier: &Verifier, mut fetch: impl FnMut() -> Option<KeySet>) {
        while self.wait_until_due(timing.max_age) {
            // A panic counts as a failed fetch. The next one may succeed.
            let fetched = catch_unwind(AssertUnwindSafe(&mut fetch)).ok().flatten();
            match fetched.filter(|keys| !keys.is_empty()) {
                Some(keys) => verifier.replace_keys(keys),
                // Repeat the fetch after the pause.
                None => self.state().requested = true,
            }
            self.pause(timing.min_pause);
        }
    }

    /// Waits until a fetch is requested or the keys are too old. Returns false if the refresh was stopped.
    fn wait_until_due(&self, max_age: Duration) -> bool {
        let idle = |state: &mut State| !state.requested && !state.stopped;
        let waited = self.changed.wait_timeout_while(self.state(), max_age, idle);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        state.requested = false;
        state.fetches += u64::from(!state.stopped);
        !state.stopped
    }

    fn pause(&self, pause: Duration) {
        drop(self.changed.wait_timeout_while(self.state(), pause, |state| !state.stopped));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
    use std::sync::mpsc;

    use super::*;
    use crate::conformance::SigningCluster;
    use crate::error::FenceError;

    const LONG: Duration = Duration::from_secs(3_600);
    const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
    const HOURLY: RefreshTiming = RefreshTiming { min_pause: LONG, max_age: LONG };

    /// Returns one set with the public keys of all these clusters.
    fn keys(clusters: &[&SigningCluster]) -> KeySet {
        let documents = clusters.iter().map(|cluster| cluster.verifier().keys());
        KeySet(documents.flat_map(|keys| keys.0.clone()).collect())
    }

    fn sequencer(cluster: &SigningCluster, token: u64) -> String {
        let statement = cluster.statement("a", 0, palisade_core::mode::Mode::Exclusive, token);
        cluster.sign(&cluster.header(), &statement)
    }

    /// Returns the test cluster with the signing key that is made from the seed `key`.
    fn cluster_with_key(key: u8) -> SigningCluster {
        SigningCluster::new(1).with_key_of(key)
    }

    /// Each of 4 threads sends 10 sequencers for each of 60 unknown keys, and requests a refresh every time.
    #[test]
    fn flood_of_unknown_keys_causes_one_fetch() {
        let known = cluster_with_key(1);
        let verifier = Arc::new(Verifier::new(known.id(), keys(&[&known])));
        let (started, starts) = mpsc::channel();
        let fetched = keys(&[&known]);
        let refresh = KeyRefresh::start(Arc::clone(&verifier), HOURLY, move || {
            started.send(()).unwrap();
            Some(fetched.clone())
        })
        .unwrap();
        thread::scope(|threads| {
            for flooder in 0..4_u8 {
                let (verifier, refresh) = (&verifier, &refresh);
                threads.spawn(move || {
                    for key in 0..60 {
                        let forger = cluster_with_key(10 + flooder * 60 + key);
                        for token in 1..=10 {
                            let result = verifier.verify(&sequencer(&forger, token));
                            assert!(matches!(result, Err(FenceError::UnknownKey { .. })), "{result:?}");
                            refresh.request_refresh();
                        }
                    }
                });
            }
        });
        starts.recv_timeout(WAIT_TIMEOUT).unwrap();
        assert_eq!(refresh.fetches(), 1, "2,400 unknown keys must cause only one fetch within an hour");
        assert_eq!((verifier.keys().len(), verifier.cached_count()), (1, 0));
        assert!(verifier.verify(&sequencer(&known, 34)).is_ok());
        drop(refresh);
        assert!(
            starts.recv_timeout(WAIT_TIMEOUT).is_err_and(|end| end == mpsc::RecvTimeoutError::Disconnected)
        );
    }

    #[test]
    fn requests_during_a_fetch_share_the_next_one() {
        let known = cluster_with_key(1);
        let (started, starts) = mpsc::channel();
        let (finish, finishes) = mpsc::channel();
        let fetched = keys(&[&known]);
        let verifier = Arc::new(Verifier::new(known.id(), KeySet::default()));
        let timing = RefreshTiming { min_pause: Duration::ZERO, max_age: LONG };
        let refresh = KeyRefresh::start(Arc::clone(&verifier), timing, move || {
            started.send(()).unwrap();
            finishes.recv().unwrap();
            Some(fetched.clone())
        })
        .unwrap();
        refresh.request_refresh();
        starts.recv_timeout(WAIT_TIMEOUT).unwrap();
        (0..1_000).for_each(|_| refresh.request_refresh());
        assert_eq!(refresh.fetches(), 1, "only one fetch may run at a time");
        finish.send(()).unwrap();
        starts.recv_timeout(WAIT_TIMEOUT).unwrap();
        assert!(
            verifier.verify(&sequencer(&known, 34)).is_ok(),
            "the keys of the first fetch must be in use"
        );
        assert_eq!(refresh.fetches(), 2, "the 1,000 requests must share one fetch");
        finish.send(()).unwrap();
        assert!(
            starts.recv_timeout(Duration::from_millis(100)).is_err(),
            "no fetch may follow without a new request"
        );
    }

    #[test]
    fn failed_fetch_keeps_the_keys_and_is_repeated() {
        let (known, new) = (cluster_with_key(1), cluster_with_key(2));
        let verifier = Arc::new(Verifier::new(known.id(), keys(&[&known])));
        // `pop` takes the results from the end: an empty set, a failure, and then both keys.
        let mut results = vec![Some(keys(&[&known, &new])), None, Some(KeySet::default())];
        let (sender, key_counts) = mpsc::channel();
        let timing = RefreshTiming { min_pause: Duration::ZERO, max_age: LONG };
        let in_fetch = Arc::clone(&verifier);
        let refresh = KeyRefresh::start(Arc::clone(&verifier), timing, move || {
            // The number of keys after the earlier fetches.
            sender.send(in_fetch.keys().len()).unwrap();
            results.pop().unwrap_or_else(|| panic!("the network is gone"))
        })
        .unwrap();
        refresh.request_refresh();
        for _ in 0..3 {
            assert_eq!(
                key_counts.recv_timeout(WAIT_TIMEOUT),
                Ok(1),
                "a failed fetch must be repeated without a new request"
            );
        }
        refresh.request_refresh();
        for _ in 0..2 {
            assert_eq!(
                key_counts.recv_timeout(WAIT_TIMEOUT),
                Ok(2),
                "a fetch that panicked must be repeated as well"
            );
        }
    }

    /// A key rotation has three phases: the new key is published, it starts to sign, and the old key is removed. Meanwhile, four
    /// threads verify sequencers without a break.
    #[test]
    fn key_rotation_under_load_rejects_no_valid_sequencer() {
        let (old, new) = (cluster_with_key(1), cluster_with_key(2));
        // The published keys: first the old one, then both, finally only the new one.
        let published = Arc::new(Mutex::new(keys(&[&old])));
        let verifier = Arc::new(Verifier::new(old.id(), keys(&[&old])));
        let document = Arc::clone(&published);
        let timing = RefreshTiming { min_pause: Duration::from_millis(1), max_age: Duration::from_millis(1) };
        let fetch = move || Some(document.lock().unwrap().clone());
        let refresh = KeyRefresh::start(Arc::clone(&verifier), timing, fetch).unwrap();
        let texts =
            |cluster: &SigningCluster| (1..=200).map(|token| sequencer(cluster, token)).collect::<Vec<_>>();
        let (old_texts, new_texts) = (texts(&old), texts(&new));
        let (new_signs, old_removed, done) =
            (AtomicBool::new(false), AtomicBool::new(false), AtomicBool::new(false));
        let verified = AtomicU64::new(0);
        let wait_for = |count: u64| {
            let before = verified.load(Ordering::Relaxed);
            while verified.load(Ordering::Relaxed) < before + count {
                thread::yield_now();
            }
        };
        let publish = |clusters: &[&SigningCluster]| {
            *published.lock().unwrap() = keys(clusters);
            while *verifier.keys() != keys(clusters) {
                thread::yield_now();
            }
        };
        thread::scope(|threads| {
            for _ in 0..4 {
                threads.spawn(|| {
                    while !done.load(Ordering::Acquire) {
                        let removed = old_removed.load(Ordering::Acquire);
                        let is_new = new_signs.load(Ordering::Acquire);
                        for text in old_texts.iter().filter(|_| !removed) {
                            let result = verifier.verify(text);
                            // The key may have been removed since the check above.
                            assert!(result.is_ok() || old_removed.load(Ordering::Acquire), "{result:?}");
                            verified.fetch_add(1, Ordering::Relaxed);
                        }
                        for text in new_texts.iter().filter(|_| is_new) {
                            let result = verifier.verify(text);
                            assert!(result.is_ok(), "{result:?}");
                            verified.fetch_add(1, Ordering::Relaxed);
                        }
                    }
                });
            }
            wait_for(1_000);
            publish(&[&old, &new]);
            new_signs.store(true, Ordering::Release);
            // The old key no longer signs, but its sequencers are still valid.
            wait_for(2_000);
            old_removed.store(true, Ordering::Release);
            publish(&[&new]);
            wait_for(1_000);
            done.store(true, Ordering::Release);
        });
        let result = verifier.verify(&old_texts[0]);
        assert!(
            matches!(result, Err(FenceError::UnknownKey { .. })),
            "a cached sequencer of a removed key must be rejected as well"
        );
        assert!(verifier.cached_count() <= 400, "each sequencer must be cached only once");
        drop(refresh);
    }
}
