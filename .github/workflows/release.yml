name: Release

on:
  push:
    tags: ["v[0-9]*"]
  # For a branch, this builds all files and publishes nothing.
  workflow_dispatch:

permissions:
  contents: read

jobs:
  chart:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # The other jobs wait for this one, so a wrong tag fails before the long builds.
      - if: github.ref_type == 'tag'
        run: deploy/release --tag "$GITHUB_REF_NAME" check
      - run: deploy/release chart
      - uses: actions/upload-artifact@v6
        with:
          name: chart
          path: target/artifacts/truemirror*

  tests:
    needs: chart
    uses: ./.github/workflows/ci.yml

  full:
    needs: chart
    uses: ./.github/workflows/full.yml

  packages:
    needs: chart
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    container: rust:1.95.0-bookworm
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Let root use the clone of the runner's user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: deploy/release packages
      - uses: actions/upload-artifact@v6
        with:
          name: packages-${{ runner.arch }}
          path: target/artifacts/truemirror*

  image:
    needs: chart
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      # As root, the script installs buildah if the runner lacks it.
      - run: sudo deploy/release --repository "$GITHUB_REPOSITORY" image
      - uses: actions/upload-artifact@v6
        with:
          name: image-${{ runner.arch }}
          path: target/artifacts/truemirror*

  publish:
    if: github.ref_type == 'tag'
    needs: [tests, full, packages, image]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    concurrency: publish-${{ github.ref }}
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v7
        with:
          path: target/artifacts
          merge-multiple: true
      - run: deploy/release --tag "$GITHUB_REF_NAME" publish
        env:
          GH_TOKEN: ${{ github.token }}
