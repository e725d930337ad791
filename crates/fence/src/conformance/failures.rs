//! Scenarios in which real stores have failed. As in `scenarios.rs`, 34 is the token of the first holder, and 41 that of the next.

use std::sync::Barrier;
use std::thread;

use palisade_core::held_lock::HeldLock;

use super::Subject;
use super::scenarios::{LOCK, assert_accepted, assert_lines, assert_stale, cluster, scope};
use crate::error::FenceError;
use crate::fence::Scope;

/// Number of workers in `concurrent_setup`.
const WORKERS: u64 = 4;

/// Lines of up to `bytes_max` bytes are stored whole, and are fenced like small ones. Many stores handle them in another way.
pub fn large_values<S: Subject>(make: &impl Fn(Scope) -> S, bytes_max: usize) {
    let cluster = cluster();
    let subject = make(scope(&cluster));
    let lines = [bytes_max / 100, bytes_max / 10, bytes_max]
        .map(|bytes| "0123456789".chars().cycle().take(bytes).collect::<String>());
    for (line, token) in lines.iter().zip([34, 34, 41]) {
        assert_accepted(subject.append(&cluster.exclusive(LOCK, token), line));
    }
    let subject = subject.reopen();
    assert_stale(subject.append(&cluster.exclusive(LOCK, 34), &lines[2]), 34, 41);
    assert!(subject.lines() == lines, "the resource must contain exactly the accepted writes, in order");
}

/// Several workers set up the same new resource at once, and each writes as soon as it can. Exactly one creates it, and no setup
/// removes a write or a mark. `create` and `open` must lead to the same resource in each call.
pub fn concurrent_setup<S: Subject>(
    create: impl Fn(Scope) -> Result<S, FenceError> + Sync,
    open: impl Fn(Scope) -> S + Sync,
) {
    let (cluster, start) = (cluster(), Barrier::new(WORKERS as usize));
    let work = |token: u64| {
        start.wait();
        let (subject, has_created) = match create(scope(&cluster)) {
            Ok(subject) => (subject, true),
            Err(FenceError::MarksExist { .. }) => (open(scope(&cluster)), false),
            Err(error) => panic!("the slower worker must be told that the marks exist, but got: {error}"),
        };
        let written = subject.append(&cluster.exclusive(LOCK, token), &token.to_string());
        assert!(written.as_ref().err().is_none_or(FenceError::is_stale), "{written:?}");
        (has_created, written.is_ok().then(|| token.to_string()))
    };
    let results: Vec<(bool, Option<String>)> = thread::scope(|threads| {
        let workers: Vec<_> = (41..41 + WORKERS).map(|token| threads.spawn(move || work(token))).collect();
        workers.into_iter().map(|worker| worker.join().expect("a worker has failed")).collect()
    });
    assert_eq!(
        results.iter().filter(|(has_created, _)| *has_created).count(),
        1,
        "exactly one worker must create it"
    );
    let subject = open(scope(&cluster));
    assert_stale(subject.append(&cluster.exclusive(LOCK, 34), "stale"), 34, 40 + WORKERS);
    assert_lines(&subject, &results.iter().filter_map(|(_, line)| line.as_deref()).collect::<Vec<_>>());
}

/// A write takes effect, but its response gets lost. It must not be applied twice, and its error must not claim that nothing was
/// written. `append_and_lose` is like [`Subject::append`], but drops the response to the request that commits.
pub fn lost_response<S: Subject>(
    make: &impl Fn(Scope) -> S,
    append_and_lose: impl FnOnce(&S, &dyn HeldLock, &str) -> Result<(), FenceError>,
) {
    let cluster = cluster();
    let subject = make(scope(&cluster));
    assert_accepted(subject.append(&cluster.exclusive(LOCK, 34), "before"));
    let holder = cluster.exclusive(LOCK, 41);
    let result = append_and_lose(&subject, &holder, "unconfirmed");
    assert!(
        matches!(result, Ok(()) | Err(FenceError::Storage { .. })),
        "the outcome must be known or unknown: {result:?}"
    );
    assert_stale(subject.append(&cluster.exclusive(LOCK, 34), "stale"), 34, 41);
    assert_accepted(subject.append(&holder, "after"));
    assert_lines(&subject, &["before", "unconfirmed", "after"]);
}
