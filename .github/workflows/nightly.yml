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
          - --without=chaos --without=fuzz --without=mutants --without=simulation
          - chaos simulation
          - fuzz mutants
    steps:
      - uses: actions/checkout@v4
        # The compatibility checks read earlier releases from the history.
        with: { fetch-depth: 0, persist-credentials: false }
      - uses: ./.github/actions/prepare
      # .ci/run needs micromamba for the tools that Ubuntu lacks.
      - run: |
          "$CONDA/bin/conda" create --yes --quiet --prefix "$RUNNER_TEMP/tools" --override-channels --channel conda-forge just micromamba
          echo "$RUNNER_TEMP/tools/bin" >> "$GITHUB_PATH"
      - run: rustup component add llvm-tools
      - run: just nightly ${{ matrix.steps }}
