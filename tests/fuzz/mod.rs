//! Gives each fuzz target its seeds, the past findings in `tests/fuzz/findings`, and some seeded mutations.
//!
//! The suite `fuzz` runs the same targets for longer, guided by coverage.

mod mutate;
mod targets;

use std::path::{Path, PathBuf};
use std::sync::mpsc::channel;
use std::time::Duration;
use std::{env, fs, thread};

use palisade_testkit::live::Turn;

use self::mutate::Mutator;
use self::targets::{Accepted, TARGETS, Target};

/// An input that takes this long counts as a hang.
const INPUT_TIMEOUT: Duration = Duration::from_secs(60);

/// Defines a test for each target, with its number of mutations. Slower targets get fewer.
macro_rules! tests {
    ($($name:ident: $mutations:literal,)*) => {
        const _: () = assert!([$($mutations),*].len() == TARGETS.len(), "each target needs a test");
        $(#[test]
        fn $name() {
            fuzz(targets::named(stringify!($name)), $mutations);
        })*
    };
}

tests! {
    log_directory: 300,
    snapshot_files: 300,
    snapshots: 500,
    commands: 2_000,
    messages: 3_000,
    requests: 2_000,
    leases: 2_000,
    backups: 1_000,
    sequencers: 500,
    public_keys: 1_000,
    contexts: 2_000,
}

fn fuzz(target: &'static Target, mutations: usize) {
    if let Some(path) = env::var_os("PALISADE_FUZZ_INPUT") {
        (target.run)(&fs::read(path).unwrap());
        return;
    }
    let _turn = Turn::for_cores(1);
    let seeds = (target.seeds)();
    let mut run = start_worker(target);
    for seed in &seeds {
        assert!(run(seed).is_some(), "this seed is refused: {}", seed.escape_ascii());
    }
    for finding in findings(target) {
        run(&fs::read(finding).unwrap());
    }
    let mut mutator = Mutator(env::var("PALISADE_FUZZ_SEED").map_or(0, |seed| seed.parse().unwrap()));
    let accepted = (0..mutations).filter_map(|_| run(&mutator.mutate(&seeds))).count();
    // Otherwise the target tests only the first check of its parser, or none.
    assert!(accepted > 0 && accepted < mutations, "{accepted} of {mutations} mutations are accepted");
}

fn findings(target: &Target) -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fuzz/findings").join(target.name);
    fs::read_dir(folder).into_iter().flatten().map(|file| file.unwrap().path()).collect()
}

/// Returns a function that runs an input on another thread. After a panic or a hang, it saves the input and fails.
fn start_worker(target: &'static Target) -> impl FnMut(&[u8]) -> Accepted {
    let ((inputs, todo), (done, results)) = (channel::<Vec<u8>>(), channel());
    thread::spawn(move || todo.iter().try_for_each(|input| done.send((target.run)(&input))));
    move |input| {
        inputs.send(input.to_vec()).unwrap();
        results.recv_timeout(INPUT_TIMEOUT).unwrap_or_else(|_| {
            let name = target.name;
            let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("fuzz-{name}"));
            fs::write(&path, input).unwrap();
            let replay = format!("PALISADE_FUZZ_INPUT={path:?} cargo test --test main fuzz::{name}");
            panic!("the target has panicked or hangs; replay the input with:\n{replay}")
        })
    }
}
