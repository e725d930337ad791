name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    # Together, the steps take longer than one job may run.
    strategy:
      fail-fast: false
      matrix:
        steps:
          - --without=chaos --without=client-go --without=fuzz --without=mutants --without=simulation --without=static
          - chaos simulation
          - fuzz mutants
          - static
    steps:
      - uses: actions/checkout@v4
        # The compatibility checks read earlier releases from the history.
        with: { fetch-depth: 0, persist-credentials: false }
      - uses: ./.github/actions/prepare
      - run: .ci/run --nightly ${{ matrix.steps }}

  # This step takes client-go from Debian's mirror, so it runs in a container of Debian, with Rust and micromamba of the runner.
  client-go:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with: { persist-credentials: false }
      - uses: ./.github/actions/prepare
      - run: |
          docker run --rm --init --env CI --volume "$PWD:/src" --workdir /src --volume "$(rustc --print sysroot):/rust:ro" \
              --volume "$RUNNER_TEMP/tools:/tools:ro" debian:12 sh -c 'PATH=/rust/bin:$PATH:/tools/bin .ci/run --nightly client-go'
