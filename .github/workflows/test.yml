# Runs .ci/run for every change, and all three tiers every night (docs/internals/testing.md).
name: test

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:
    inputs:
      long:
        description: Also run the long tier
        type: boolean

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    name: Debian ${{ matrix.debian }}
    runs-on: ubuntu-latest
    timeout-minutes: 180
    strategy:
      fail-fast: false
      matrix:
        debian: [12, 13]
    container:
      image: debian:${{ matrix.debian }}
      # The tests create namespaces and mount file systems.
      options: --init --privileged
    steps:
      - name: Install Git
        run: |
          apt-get update
          apt-get install -y --no-install-recommends ca-certificates git
          git config --system safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0  # The upgrade test builds an earlier commit, and the mutants depend on the last one.
          persist-credentials: false
      - name: Linters, fast tier and CI tier
        if: github.event_name != 'schedule' && !inputs.long
        run: .ci/run
      - name: All tiers
        if: github.event_name == 'schedule' || inputs.long
        run: scripts/test --long
