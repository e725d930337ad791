#!/usr/bin/env bash
# Builds the container image without a registry, with the Dockerfile of this repository. The script assembles the Dockerfile's
# two base images from files of the host. The program must already be built. Only a static one, from
# scripts/build-static.sh or scripts/optimize.sh, can be copied into other images.
#
#   scripts/image.sh [PROGRAM [IMAGE]]      [default: target/release/palisade palisade]
#
# Needs: cargo, python3, docker, binutils, ldd.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

program=${1:-target/release/palisade}
image=${2:-palisade}
if [[ ! -x $program ]]; then
    echo "no program at $program: cargo build --release -p palisade" >&2
    exit 2
fi
# Without the buildx plugin, docker fails unless it uses its old builder.
docker buildx version >/dev/null 2>&1 || export DOCKER_BUILDKIT=0

work=$(mktemp -d)
base=palisade-base:$$
build=palisade-build:$$
stage=palisade-stage:$$
clean_up() {
    local status=$?
    rm -rf "$work"
    docker rmi "$stage" "$base" "$build" >/dev/null 2>&1 || true
    exit $status
}
trap clean_up EXIT

# copy ROOT FILE...: copies files of the host to the same paths below ROOT.
copy() {
    local root=$1
    shift
    cp -L --parents "$@" "$root"
}

# libraries_of PROGRAM: prints the paths of its shared libraries and of the loader. A static program has none.
libraries_of() {
    ldd "$1" 2>/dev/null | grep -o '/[^ ]*' || true
}

# import ROOT NAME: creates an image that contains the files below ROOT.
import() {
    tar --create --sort=name --owner=0 --group=0 --numeric-owner --mtime=@0 --directory "$1" . |
        docker import --change 'ENV PATH=/usr/local/bin:/usr/bin:/bin' - "$2" >/dev/null
}

mkdir -p "$work"/{base/etc,base/tmp,build,context/prebuilt}
cp -L "$program" "$work/context/prebuilt/palisade"
strip "$work/context/prebuilt/palisade"
cp LICENSE-APACHE LICENSE-MIT "$work/context/prebuilt"
python3 scripts/notices.py "$program" >"$work/context/prebuilt/THIRD-PARTY-NOTICES"
chmod a+r "$work"/context/prebuilt/*
cp Dockerfile "$work/context"

# The base image has the libraries, the user 65532, and the configuration for name resolution. libc before 2.34 loads the
# modules for name resolution at run time, so ldd doesn't list them.
mapfile -t libraries < <({ libraries_of "$program" && libraries_of /bin/true; } | sort -u)
copy "$work/base" "${libraries[@]}"
for library in "${libraries[@]}"; do
    [[ $library == */libc.so.6 ]] || continue
    for module in libnss_files.so.2 libnss_dns.so.2 libresolv.so.2; do
        if [[ -e ${library%/*}/$module ]]; then copy "$work/base" "${library%/*}/$module"; fi
    done
done
chmod 1777 "$work/base/tmp"
echo 'nonroot:x:65532:65532::/tmp:/sbin/nologin' >"$work/base/etc/passwd"
echo 'nonroot:x:65532:' >"$work/base/etc/group"
echo 'hosts: files dns' >"$work/base/etc/nsswitch.conf"
import "$work/base" "$base"

# The build image has the commands that the Dockerfile runs or copies if the program is already built.
for command in /bin/sh /bin/mkdir /bin/cp /bin/true; do
    mapfile -t libraries < <(libraries_of "$command")
    copy "$work/build" "$command" "${libraries[@]}"
done
import "$work/build" "$build"

arguments=(--quiet --network none --build-arg "BASE_IMAGE=$base" --build-arg "BUILD_IMAGE=$build")
# Build the first stage separately and give it a name, so that it can be removed. The second build takes it from the cache.
docker build "${arguments[@]}" --target build --tag "$stage" "$work/context" >/dev/null
docker build "${arguments[@]}" --tag "$image" "$work/context" >/dev/null
docker image inspect --format "$image: {{.Size}} bytes" "$image"
