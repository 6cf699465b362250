name: Nightly

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  full:
    uses: ./.github/workflows/full.yml

  nightly:
    strategy:
      fail-fast: false
      matrix:
        command:
          - tests/run search 6667
          - 'TRUEMIRROR_SCHEDULES=100000 cargo simulate schedules::'
          - tests/deploy/tool deny --locked check advisories
          - tests/faults/run --seed "$GITHUB_RUN_NUMBER"
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    container: rust:1.95.0-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Let root use the clone of the runner's user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      # tests/deploy/tool installs cargo-deny with it.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - uses: Swatinem/rust-cache@v2
      - run: ${{ matrix.command }}
