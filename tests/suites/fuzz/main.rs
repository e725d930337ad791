//! Runs the target in `PALISADE_FUZZ_TARGET` with libFuzzer. `run` in this folder starts it.
//!
//! Without that variable, the program lists the targets. It first writes the target's seeds to the folder `PALISADE_FUZZ_CORPUS`.
#![no_main]

#[path = "../../fuzz/mutate.rs"]
mod mutate;
#[path = "../../fuzz/targets/mod.rs"]
mod targets;

use std::path::Path;
use std::sync::LazyLock;
use std::{env, fs, process};

use mutate::Mutator;
use targets::{TARGETS, Target};

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let Ok(name) = env::var("PALISADE_FUZZ_TARGET") else {
        TARGETS.iter().for_each(|target| println!("{}", target.name));
        process::exit(0);
    };
    targets::named(&name)
});

fn write_seeds() {
    let seeds = (TARGET.seeds)();
    let Some(corpus) = env::var_os("PALISADE_FUZZ_CORPUS") else { return };
    for (at, seed) in seeds.iter().enumerate() {
        fs::write(Path::new(&corpus).join(format!("seed-{at}")), seed).expect("the corpus is writable");
    }
}

libfuzzer_sys::fuzz_target!(init: write_seeds(), |input: &[u8]| {
    (TARGET.run)(input);
});

// libFuzzer seldom writes a whole number at the limit of its type, so `Mutator` makes half of the changes.
libfuzzer_sys::fuzz_mutator!(|data: &mut [u8], size: usize, size_max: usize, seed: u32| {
    if size == 0 || seed.is_multiple_of(2) {
        return libfuzzer_sys::fuzzer_mutate(data, size, size_max);
    }
    let changed = Mutator(seed.into()).mutate(&[data[..size].to_vec()]);
    let size = changed.len().min(size_max);
    data[..size].copy_from_slice(&changed[..size]);
    size
});
