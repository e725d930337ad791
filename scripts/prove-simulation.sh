#!/usr/bin/env bash
# Proves that the simulation finds bugs. Each patch in tests/mutants/simulation/ adds one bug. The script applies them to a
# copy of HEAD, one at a time, and expects at least one seed to fail. Without a patch, all seeds must pass.
#
#   scripts/prove-simulation.sh [SEEDS]      [default: 20 seeds, each of which is one simulated run of a cluster]
#
# Builds in CARGO_TARGET_DIR [default: target/mutants]. Exits with 1 if all seeds pass with one of the patches.
set -euo pipefail

cd "$(dirname "$0")/.."
root=$PWD
seeds=${1:-20}
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$root/target/mutants}

copy=$(mktemp -d)
trap 'git worktree remove --force "$copy/palisade" >/dev/null 2>&1 || true; rm -rf "$copy"' EXIT
git worktree add --quiet --detach "$copy/palisade" HEAD
cd "$copy/palisade"
log=$copy/log

tests_pass() {
    PALISADE_SIM_SEEDS=$seeds RUST_BACKTRACE=0 cargo test --quiet --test simulation -- --nocapture > "$log" 2>&1
}

printf '%-32s %s\n' PATCH VERDICT
if ! tests_pass; then
    cat "$log"
    printf '%-32s %s\n' '(no patch)' 'FAILS, so the patches prove nothing'
    exit 1
fi
printf '%-32s %s\n' '(no patch)' "passes $seeds seeds"

failures=0
for patch in "$root"/tests/mutants/simulation/*.patch; do
    name=$(basename "$patch" .patch)
    if ! git apply "$patch"; then
        verdict='DOES NOT APPLY'
        failures=$((failures + 1))
    elif tests_pass; then
        verdict='NOT NOTICED'
        failures=$((failures + 1))
    elif grep -q 'PALISADE_SIM_SEED=' "$log"; then
        verdict="noticed: $(grep -m1 -oE 'PALISADE_SIM_SEED=[0-9]+' "$log"): $(grep -A1 -m1 'violations: \[' "$log" | tail -n 1 | cut -c1-120)"
    else
        cat "$log"
        verdict='DOES NOT BUILD'
        failures=$((failures + 1))
    fi
    printf '%-32s %s\n' "$name" "$verdict"
    git checkout --quiet -- crates
done
exit $((failures > 0))
