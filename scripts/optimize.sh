#!/usr/bin/env bash
# Builds the static program of the packages and the image, with profile-guided optimization and fat LTO, and prints its path.
# It compiles twice: the first build counts which code runs under the load of train.py, and the second one uses these counts.
#
#   scripts/optimize.sh
#
# Needs: the tools of build-static.sh, python3, and llvm-profdata in the version of Rust's LLVM (`rustup component add llvm-tools`).
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
hash cargo python3
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
host=$(rustc --print host-tuple)
counts=$target/pgo

llvm=$(rustc --version --verbose | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
profdata=$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata
if [[ ! -x $profdata ]] && ! profdata=$(command -v "llvm-profdata-$llvm"); then
    echo "there is no llvm-profdata. Run \`rustup component add llvm-tools\`, or install the package llvm-$llvm" >&2
    exit 2
fi

echo "1 of 3: compiling the program that counts" >&2
program=$(scripts/build-static.sh dist "-Cprofile-generate=$counts")
echo "2 of 3: training" >&2
rm -rf "$counts"
mkdir -p "$counts"
python3 scripts/train.py "$program" "$counts" >&2
"$profdata" merge --output "$counts/all.profdata" "$counts"/*.profraw
echo "3 of 3: compiling the optimized program" >&2
scripts/build-static.sh dist "-Cprofile-use=$counts/all.profdata"
