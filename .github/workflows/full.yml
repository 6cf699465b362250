name: Full suite

on:
  workflow_call:
  workflow_dispatch:

permissions:
  contents: read

jobs:
  part:
    strategy:
      fail-fast: false
      matrix:
        # tests/suites defines the parts. tests/run fails if it has another number of them than this list.
        part: [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # As root on Debian, tests/run installs the missing packages itself.
    container:
      image: rust:1.95.0-bookworm
      # The tests kill processes, which need a reaper. Chromium needs shared memory. Some tests need mounts and network namespaces.
      options: --init --privileged --shm-size 1g
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # The test of an upgrade builds an earlier commit.
          fetch-depth: 0
      - name: Let root use the clone of the runner's user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # The tests install Helm, Docker Compose and cargo-deny with it.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - uses: Swatinem/rust-cache@v2
      - run: tests/run full --part ${{ matrix.part }}/${{ strategy.job-total }}
