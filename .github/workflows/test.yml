# Runs .ci/run for every change, the long tier every night and for a release, and the sanitizers every night
# (docs/internals/testing.md). A check that the machine cannot run fails its job.
name: test

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:
    inputs: &inputs
      long:
        description: Also run the long tier
        type: boolean
      sanitizers:
        description: Also run all tiers under the sanitizers
        type: boolean
  workflow_call:
    inputs: *inputs

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  RAFTD_REQUIRE_ALL: 1
  RAFTD_REQUIRE_NET: 1

jobs:
  test:
    name: Debian ${{ matrix.debian }}
    runs-on: ubuntu-latest
    timeout-minutes: 350  # GitHub ends a job after 6 hours.
    strategy:
      fail-fast: false
      matrix:
        debian: [12, 13]
    container: &container
      image: debian:${{ matrix.debian }}
      # The tests create namespaces and mount file systems. They also need ::1, and ports that only root may bind.
      options: >-
        --init --privileged
        --sysctl net.ipv6.conf.all.disable_ipv6=0 --sysctl net.ipv4.ip_unprivileged_port_start=1024
      volumes:
        - /dev:/dev  # Otherwise the container does not see new loop devices.
        - /tmp  # The tests of the disk need a real file system instead of the container's overlay.
    steps:
      - &git
        name: Install Git
        run: |
          apt-get update
          apt-get install -y --no-install-recommends ca-certificates git
          git config --system safe.directory "$GITHUB_WORKSPACE"
      - &checkout
        uses: actions/checkout@v5
        with:
          fetch-depth: 0  # The upgrade test builds an earlier commit, and the mutants depend on the last one.
          persist-credentials: false
      - &copy
        name: Copy the clone to the root file system, which is all that the installation tests' own systems see
        run: cp -r . /raftd
      - &micromamba
        name: Install micromamba, with which scripts/setup fetches the tools that Debian lacks
        uses: mamba-org/setup-micromamba@f457c30a868e4760d3a6fcea5f25dc655b8edf39  # v3.2.1
        with:
          micromamba-version: 2.9.0-0
          init-shell: none
          generate-run-shell: false
          post-cleanup: none
      - name: Install the version of clang-format that scripts/fmt checks with
        if: matrix.debian != 12
        run: |
          micromamba create --yes --prefix /opt/format --override-channels --channel conda-forge clang-format=14.0.6
          ln -s /opt/format/bin/clang-format /usr/local/bin
      - name: Linters, fast tier and CI tier
        run: /raftd/.ci/run
      - name: Long tier
        if: ${{ !cancelled() && (github.event_name == 'schedule' || inputs.long) }}
        run: /raftd/scripts/test --tier long

  sanitizers:
    name: ${{ matrix.preset }}, part ${{ matrix.part }}
    if: github.event_name == 'schedule' || inputs.sanitizers
    runs-on: ubuntu-latest
    timeout-minutes: 350
    strategy:
      fail-fast: false
      matrix:
        debian: [12]
        preset: [asan, tsan]  # The first includes the checks of ubsan.
        part: [1, 2, 3, 4]  # Each job runs every fourth test, to stay within the time limit.
    container: *container
    steps:
      - *git
      - *checkout
      - *copy
      - *micromamba
      - name: Build
        run: /raftd/scripts/setup --long && /raftd/scripts/build ${{ matrix.preset }}
      - name: Test
        working-directory: /raftd
        run: |
          # The sanitizers of Clang 14 cannot start if the kernel randomizes more bits of an address.
          echo 28 >/proc/sys/vm/mmap_rnd_bits
          ctest --preset ${{ matrix.preset }} --parallel "$(nproc)" -I ${{ matrix.part }},,4
      - name: Check that only the sanitizer or Clang caused a check to be skipped
        run: |
          log=/raftd/build-${{ matrix.preset }}/Testing/Temporary/LastTest.log
          awk '/NOT TESTED: / && !/\((a sanitizer|clang) / { print; skipped = 1 } END { exit skipped }' "$log"
