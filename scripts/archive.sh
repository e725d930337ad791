#!/usr/bin/env bash
# Builds palisade-VERSION-PROCESSOR-linux.tar.gz and its checksum, and prints the path of the archive.
# docs/install.md lists the contents.
#
#   scripts/archive.sh OUT_DIR [PROGRAM]      [default: compile the program with scripts/optimize.sh]
#
# PALISADE_IMAGE replaces the name of the image in the Kubernetes manifest.
#
# Needs: cargo, python3 and binutils.
set -euo pipefail
umask 022
out=$(realpath -m "${1:?usage: scripts/archive.sh OUT_DIR [PROGRAM]}")
program=${2:+$(realpath -e "$2")}
cd "$(dirname "${BASH_SOURCE[0]}")/.."

if [[ -z $program ]]; then
    program=$(scripts/optimize.sh)
fi
version=$("$program" --version | cut -d ' ' -f 2)
name=palisade-$version-$(uname -m)-linux
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
folder=$work/$name

mkdir -p "$folder/completions" "$out"
python3 scripts/notices.py "$program" > "$folder/THIRD-PARTY-NOTICES"
strip -o "$folder/palisade" "$program"
python3 scripts/pages.py manual "$folder"
sed -i "s|image: palisade:.*|image: ${PALISADE_IMAGE:-palisade:$version}|" "$folder/deploy/kubernetes/palisade.yaml"
"$program" man --dir "$folder/man" >&2
for shell in bash fish zsh; do
    "$program" completions "$shell" > "$folder/completions/palisade.$shell"
done

cd "$out"
tar --create --gzip --sort=name --owner=0 --group=0 --numeric-owner --mode=a+rX --file "$name.tar.gz" --directory "$work" "$name"
sha256sum "$name.tar.gz" > "$name.tar.gz.sha256"
echo "$out/$name.tar.gz"
