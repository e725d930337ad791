#!/usr/bin/env bash
# Proves that the durability suite finds bugs. Each patch in tests/mutants/durability/ adds one bug. The script applies them
# to a copy of HEAD, one at a time, and expects the suite to fail. Without a patch, the suite must pass.
#
#   scripts/prove-durability.sh
#
# Needs strace. Builds in CARGO_TARGET_DIR [default: target/mutants]. Exits with 1 if the suite doesn't notice a patch.
set -euo pipefail

cd "$(dirname "$0")/.."
root=$PWD
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$root/target/mutants}

copy=$(mktemp -d)
trap 'git worktree remove --force "$copy/palisade" >/dev/null 2>&1 || true; rm -rf "$copy"' EXIT
git worktree add --quiet --detach "$copy/palisade" HEAD
cd "$copy/palisade"
log=$copy/log

builds() {
    cargo test --quiet --locked --package palisade --test durability --no-run > "$log" 2>&1
}

tests_pass() {
    RUST_BACKTRACE=0 cargo test --quiet --locked --package palisade --test durability > "$log" 2>&1
}

printf '%-32s %s\n' PATCH VERDICT
if ! tests_pass; then
    cat "$log"
    printf '%-32s %s\n' '(no patch)' 'FAILS, so the patches prove nothing'
    exit 1
fi
printf '%-32s %s\n' '(no patch)' 'passes'

failures=0
for patch in "$root"/tests/mutants/durability/*.patch; do
    name=$(basename "$patch" .patch)
    # The first line of a patch names the tests that must notice it.
    expected=$(sed -n '1s/^Noticed by: //p' "$patch")
    if ! git apply "$patch"; then
        verdict='DOES NOT APPLY'
        failures=$((failures + 1))
    elif ! builds; then
        cat "$log"
        verdict='DOES NOT BUILD'
        failures=$((failures + 1))
    elif tests_pass; then
        verdict='NOT NOTICED'
        failures=$((failures + 1))
    else
        verdict=noticed
        for test in $expected; do
            if grep -qE "^    ($test)\$" "$log"; then
                verdict="$verdict by $test"
            else
                verdict="$verdict, but NOT by $test"
                failures=$((failures + 1))
            fi
        done
    fi
    printf '%-32s %s\n' "$name" "$verdict"
    git checkout --quiet -- crates
done
exit $((failures > 0))
