name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        # The compatibility checks read earlier releases from the history.
        with: { fetch-depth: 0, persist-credentials: false }
      - uses: ./.github/actions/prepare
      - uses: actions/cache@v4
        with:
          key: ci-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'tests/support/requirements.txt') }}
          path: |
            ~/.cargo/registry
            ~/.cache/palisade-ci
      - run: .ci/run

  aarch64:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
        with: { persist-credentials: false }
      - name: Build the static program, and run its demo
        run: |
          program=$(scripts/build-static.sh dev)
          "$program" demo

  # The runner has an Arm processor. docs/install.md says that the program has never run on macOS. Once this job has passed, change
  # that, and remove `continue-on-error`.
  macos:
    runs-on: macos-15
    timeout-minutes: 60
    continue-on-error: true
    steps:
      - uses: actions/checkout@v4
        with: { persist-credentials: false }
      - run: cargo run --locked -- demo
      # Tests with processes need tools of Linux.
      - run: cargo test --locked --lib --bins
