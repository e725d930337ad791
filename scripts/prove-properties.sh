#!/usr/bin/env bash
# Proves that the random test of the lock table finds bugs. Each patch in tests/mutants/ adds one bug. The script applies
# them to a copy of HEAD, one at a time, and expects the test to fail. Without a patch, the test must pass.
#
#   scripts/prove-properties.sh [CASES]      [default: 20000 random cases]
#
# Builds only the lock table, its codec and the test, in CARGO_TARGET_DIR [default: target/mutants]. Exits with 1 if the test
# doesn't notice a patch.
set -euo pipefail

cd "$(dirname "$0")/.."
root=$PWD
cases=${1:-20000}
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$root/target/mutants}

copy=$(mktemp -d)
trap 'git worktree remove --force "$copy/palisade" >/dev/null 2>&1 || true; rm -rf "$copy"' EXIT
git worktree add --quiet --detach "$copy/palisade" HEAD
cd "$copy/palisade"

# This package contains only the test, so that little is rebuilt after each patch.
mkdir proof
cat > proof/Cargo.toml <<'TOML'
[package]
name = "proof"
version = "0.0.0"
edition = "2024"
publish = false

[lib]
path = "../tests/model/mod.rs"

[dev-dependencies]
palisade-core.workspace = true
palisade-raft.workspace = true
proptest.workspace = true
TOML
sed -i 's|^members = \[|members = ["proof", |' Cargo.toml
log=$copy/log
# The failure messages of the test start with one of these words.
failure_pattern='(wrong|different) .{0,60}'

tests_pass() {
    PALISADE_PROPERTY_CASES=$cases RUST_BACKTRACE=0 cargo test --quiet --package proof --lib > "$log" 2>&1
}

printf '%-32s %s\n' PATCH VERDICT
if ! tests_pass; then
    cat "$log"
    printf '%-32s %s\n' '(no patch)' 'FAILS, so the patches prove nothing'
    exit 1
fi
printf '%-32s %s\n' '(no patch)' 'passes'

failures=0
for patch in "$root"/tests/mutants/*.patch; do
    name=$(basename "$patch" .patch)
    if ! git apply "$patch"; then
        verdict='DOES NOT APPLY'
        failures=$((failures + 1))
    elif tests_pass; then
        verdict='NOT NOTICED'
        failures=$((failures + 1))
    elif grep -q "the_table_agrees_with_the_reference' .*panicked" "$log"; then
        verdict="noticed: $(grep -m1 -oE "$failure_pattern" "$log" || echo 'with another message')"
    else
        cat "$log"
        verdict='DOES NOT BUILD'
        failures=$((failures + 1))
    fi
    printf '%-32s %s\n' "$name" "$verdict"
    git checkout --quiet -- crates
done
exit $((failures > 0))
