# A tag such as v1.2.3 builds the archive, the Debian package, the wheel and an image for x86_64 and aarch64, and the packages of
# the clients. If all tests succeed and both binaries qualify, the workflow pushes the image and drafts a release with the files.
# It uploads nothing to PyPI, npm and the like.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  tests:
    uses: ./.github/workflows/ci.yml

  checks:
    uses: ./.github/workflows/all.yml

  program:
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, processor: x86_64 }
          - { runner: ubuntu-24.04-arm, processor: aarch64 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    env:
      PROCESSOR: ${{ matrix.processor }}
    steps:
      - uses: actions/checkout@v4
        with: { persist-credentials: false }
      - name: Check that the tag is the version of the program
        run: grep --fixed-strings --line-regexp "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - uses: ./.github/actions/prepare
      - name: Build the static program, and run its demo
        run: |
          program=$(scripts/optimize.sh)
          "$program" demo
      - name: Build the archive, the Debian package and the wheel
        run: PALISADE_IMAGE="ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}" scripts/package.sh dist target/*/dist/palisade
      - name: Build the image with the program of the archive
        run: |
          mkdir -p image/prebuilt
          tar -xzf dist/*.tar.gz --strip-components=1 --directory image/prebuilt
          docker build --file Dockerfile --tag "palisade:$PROCESSOR" \
              --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" image
          docker run --rm "palisade:$PROCESSOR" --version
          docker save --output "$PROCESSOR.tar" "palisade:$PROCESSOR"
      - uses: actions/upload-artifact@v4
        with: { name: "dist-${{ matrix.processor }}", path: dist, if-no-files-found: error }
      - uses: actions/upload-artifact@v4
        with: { name: "image-${{ matrix.processor }}", path: "${{ matrix.processor }}.tar", if-no-files-found: error }

  qualify:
    needs: program
    strategy:
      fail-fast: false
      matrix:
        include:
          - { runner: ubuntu-24.04, processor: x86_64 }
          - { runner: ubuntu-24.04-arm, processor: aarch64 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v4
        # The previous release is built from the history.
        with: { fetch-depth: 0, persist-credentials: false }
      - uses: ./.github/actions/prepare
      - uses: actions/download-artifact@v4
        with: { name: "dist-${{ matrix.processor }}", path: "${{ runner.temp }}" }
      - name: Qualify the binary in the archive
        run: |
          tar -xzf "$RUNNER_TEMP"/*.tar.gz --strip-components=1 --directory "$RUNNER_TEMP"
          .ci/qualify "$RUNNER_TEMP/palisade" --in-place

  clients:
    needs: program
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
        with: { persist-credentials: false }
      - uses: ./.github/actions/prepare
      - run: .ci/run --in-place --tools packages
      - uses: actions/download-artifact@v4
        with: { name: dist-x86_64, path: "${{ runner.temp }}" }
      - name: Build each package, install it, and take a lock with it
        run: |
          tar -xzf "$RUNNER_TEMP"/*.tar.gz --strip-components=1 --directory "$RUNNER_TEMP"
          PALISADE_BIN="$RUNNER_TEMP/palisade" clients/package "$RUNNER_TEMP/dist"
      - uses: actions/upload-artifact@v4
        with: { name: dist-clients, path: "${{ runner.temp }}/dist", if-no-files-found: error }

  # Only this job may write. It runs no code of the repository or of its dependencies.
  publish:
    needs: [tests, checks, program, qualify, clients]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/download-artifact@v4
        with: { pattern: "dist-*", path: dist, merge-multiple: true }
      - uses: actions/download-artifact@v4
        with: { pattern: "image-*", merge-multiple: true }
      - name: Push one image for both processors
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$GH_TOKEN"
          for processor in x86_64 aarch64; do
              docker load --input "$processor.tar"
              docker tag "palisade:$processor" "$image-$processor"
              docker push "$image-$processor"
          done
          docker buildx imagetools create --tag "$image" "$image-x86_64" "$image-aarch64"
      - name: Draft the release
        run: |
          tar -xzf dist/palisade-*-x86_64-linux.tar.gz --to-stdout --wildcards '*/kubernetes/palisade.yaml' > dist/palisade.yaml
          mapfile -t files < <(find dist -type f)
          gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --verify-tag --generate-notes "${files[@]}"
