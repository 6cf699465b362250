name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # As root on Debian, .ci/run installs the missing packages itself.
    container:
      image: rust:1.95.0-bookworm
      # The tests kill processes, which need a reaper. Chromium needs shared memory. Some tests need mount namespaces.
      options: --init --privileged --shm-size 1g
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Let root use the clone of the runner's user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # The tests install Helm, Docker Compose and cargo-deny with it.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - uses: Swatinem/rust-cache@v2
      - run: .ci/run

  image:
    if: github.event_name == 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: sudo deploy/release image
