# `just` lists these recipes.

[private]
default:
    @just --list --unsorted

# Check format, tests, lints and docs; installs nothing and starts no daemon
verify:
    .ci/run --quick

# Run what each change must pass, the named steps, or every step with --all; needs more tools, and installs them with --install
ci *ARGUMENTS:
    .ci/run {{ARGUMENTS}}

# Format, and apply clippy's suggestions
fix:
    cargo fmt --all
    cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged

# Check licenses, banned crates and sources; needs cargo-deny
deny:
    cargo deny check licenses bans sources

# Play one seed of the simulation and print what happens
seed SEED:
    PALISADE_SIM_SEED={{SEED}} cargo test --locked --test simulation -- --nocapture

# Run every step at its long size; takes many hours on two cores
nightly *ARGUMENTS:
    .ci/run --all --long {{ARGUMENTS}}

# Make a commit a release: record its data, which every later release must open
add-release COMMIT:
    tests/suites/compatibility/run --record {{COMMIT}}

# Check the benchmark against other services, which is a separate workspace; needs protoc
peers:
    cargo fmt --check --manifest-path benches/peers/Cargo.toml
    cargo clippy --all-targets --locked --manifest-path benches/peers/Cargo.toml -- -D warnings
    cargo test --locked --manifest-path benches/peers/Cargo.toml
    cd benches/peers && python3 -m unittest
