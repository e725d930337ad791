# Runs `.ci/run --all`, with one job for each step, because together they take longer than one job may run.
name: All steps

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    outputs:
      steps: ${{ steps.list.outputs.steps }}
    steps:
      - uses: actions/checkout@v4
        with: { persist-credentials: false }
      - id: list
        shell: bash
        run: |
          names=$(.ci/run --list | grep -v '(extra-named)$' | jq --compact-output --null-input --raw-input '[inputs | scan("^[^ ]+")]')
          echo "steps=$names" >> "$GITHUB_OUTPUT"

  step:
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(needs.list.outputs.steps) }}
    env:
      STEP: ${{ matrix.step }}
      SIZE: ${{ github.event_name == 'schedule' && '--long' || '' }}
    steps:
      - uses: actions/checkout@v4
        # The compatibility checks read earlier releases from the history.
        with: { fetch-depth: 0, persist-credentials: false }
      - uses: ./.github/actions/prepare
      - run: .ci/run --all ${SIZE:+"$SIZE"} "$STEP"
