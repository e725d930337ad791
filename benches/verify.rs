//! Measures how long a resource needs to verify a sequencer, and to accept a write.
//!
//! A sequencer is the signed proof of a grant, which a holder sends with each write. The resource verifies the signature
//! at the first request. For later requests, it finds the sequencer in a cache.
//!
//! Run it with `cargo bench --bench verify`. Each line shows the median of several runs, and the fastest and the
//! slowest one. The benchmark fails if a sequencer or a write is rejected, but never because it is slow.

use std::hint::black_box;
use std::time::{Duration, Instant};

use palisade_core::held_lock::HeldLock;
use palisade_core::ids::LockName;
use palisade_core::mode::Mode;
use palisade_fence::adapters::memory::MemoryResource;
use palisade_fence::conformance::SigningCluster;
use palisade_fence::fence::{Fence, Scope};
use palisade_fence::keys::KeySet;
use palisade_fence::verifier::{CACHE_MAX, Verifier};

/// Number of measured runs.
const RUNS: usize = 9;
/// Number of new sequencers in each run.
const NEW: u64 = 2_000;
/// Number of requests with cached sequencers in each run.
const CACHED: u32 = 200_000;
const LOCK: &str = "orders/shard-7";

type Failure = Box<dyn std::error::Error>;

fn main() -> Result<(), Failure> {
    let cluster = SigningCluster::new(1);
    let keys = cluster.verifier().keys().to_jwks();
    let verifier = || Ok::<_, Failure>(Verifier::new(cluster.id(), KeySet::from_jwks(&keys)?));
    let sign = |token| cluster.sign(&cluster.header(), &cluster.statement(LOCK, 0, Mode::Exclusive, token));
    println!("{:<52} {:>9} {:>21}", "one thread", "us each", "fastest – slowest run");

    let texts: Vec<String> = (1..=NEW).map(sign).collect();
    report("verify a new sequencer", NEW, || {
        let verifier = verifier()?;
        timed(|| {
            for (text, token) in texts.iter().zip(1..) {
                assert_eq!(verifier.verify(black_box(text))?.token().get(), token);
            }
            Ok(())
        })
    })?;

    // The cache may drop a sequencer once `CACHE_MAX / 2` others were added after it. So use at most that many, and
    // every lookup is a hit.
    for cached in [1, CACHE_MAX as u64 / 2] {
        let verifier = verifier()?;
        let texts: Vec<String> = (1..=cached).map(sign).collect();
        for text in &texts {
            verifier.verify(text)?;
        }
        report(&format!("verify one of {cached} cached sequencers"), u64::from(CACHED), || {
            timed(|| {
                for (text, _) in texts.iter().cycle().zip(0..CACHED) {
                    black_box(verifier.verify(black_box(text))?);
                }
                Ok(())
            })
        })?;
    }

    let orders = Fence::new(MemoryResource::new(0_u64), Scope::new(cluster.id(), LockName::new(LOCK)?));
    let (verifier, text) = (verifier()?, sign(34));
    report("verify a cached sequencer and accept a write", u64::from(CACHED), || {
        timed(|| {
            for _ in 0..CACHED {
                orders.write(&verifier.verify(black_box(&text))?, |written| {
                    *written += 1;
                    Ok(())
                })?;
            }
            Ok(())
        })
    })
}

fn timed(work: impl FnOnce() -> Result<(), Failure>) -> Result<Duration, Failure> {
    let began = Instant::now();
    work()?;
    Ok(began.elapsed())
}

/// Calls `run` several times and prints the time per operation. Each call must make `count` operations and return the
/// time for them.
fn report(name: &str, count: u64, mut run: impl FnMut() -> Result<Duration, Failure>) -> Result<(), Failure> {
    // The first run isn't counted, because the caches are still cold.
    run()?;
    let each = |run: Duration| run.as_secs_f64() * 1e6 / count as f64;
    let mut runs = (0..RUNS).map(|_| Ok(each(run()?))).collect::<Result<Vec<f64>, Failure>>()?;
    runs.sort_by(f64::total_cmp);
    let (fastest, median, slowest) = (runs[0], runs[RUNS / 2], runs[RUNS - 1]);
    println!("{name:<52} {median:>9.2} {fastest:>9.2} – {slowest:>9.2}");
    Ok(())
}
