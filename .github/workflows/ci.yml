# Each job calls a script in .ci/, so you can reproduce it locally.
name: CI

on:
  pull_request:
  push:
    branches: [main]
  schedule:
    - cron: "17 4 * * 1" # New advisories appear without a commit.
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  CARGO_INCREMENTAL: "0"

jobs:
  test:
    name: ${{ matrix.script }}
    strategy:
      fail-fast: false
      matrix:
        script: [run, coverage, soak]
        include:
          - script: run
            args: --all
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # The tests install Debian packages, and run crun and systemd as root.
    container:
      image: rust:1-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          fetch-depth: 0 # --all builds the last release
      - uses: actions/setup-go@v6
        with:
          go-version: stable
          cache: false
      - run: apt-get update && apt-get install -y --no-install-recommends npm python3-pip shellcheck
      - uses: mamba-org/setup-micromamba@v2 # for the kubelet and kube-proxy
        with:
          init-shell: none
      - run: rustup toolchain install --no-self-update
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.script }}
      - uses: actions/cache@v4
        with:
          path: ~/.cache/muster/parts
          key: parts-${{ matrix.script }}-${{ hashFiles('.ci/tool', 'tests/peers/**') }}
      - run: .ci/${{ matrix.script }} ${{ matrix.args }}
      - if: matrix.script == 'coverage'
        uses: actions/upload-artifact@v4
        with:
          name: coverage
          path: target/coverage

  check:
    name: ${{ matrix.script }}
    strategy:
      fail-fast: false
      matrix:
        script: [book, deny, features, msrv, simulate]
        include:
          - script: deny
            args: --require-advisories
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install --no-self-update
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.script }}
      - if: contains(fromJSON('["book", "deny"]'), matrix.script)
        uses: actions/cache@v4
        with:
          path: ~/.cache/muster/parts
          key: tools-${{ matrix.script }}-${{ hashFiles('.ci/tool') }}
      - run: .ci/${{ matrix.script }} ${{ matrix.args }}
      - if: matrix.script == 'book'
        uses: actions/upload-artifact@v4
        with:
          name: book
          path: target/book
