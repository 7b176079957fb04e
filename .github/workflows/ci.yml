# Runs the same script as developers do: `make verify`.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  # A release waits for this workflow.
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  verify:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: rust:1.95-bookworm
      # The tests start a Kubernetes node of their own.
      options: --privileged
    steps:
      - uses: actions/checkout@v4
      - uses: actions/cache@v4
        with:
          path: ~/.cache/millrace
          key: millrace-${{ hashFiles('Cargo.lock', 'tests/setup') }}
          restore-keys: millrace-
      # The checkout belongs to another user than the container's.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - run: .ci/run
      - name: The Kubernetes tests were not left out
        run: test ! -e target/tests-output/left-out/kubernetes

  macos:
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install 1.95 --profile minimal && rustup default 1.95
      # With the system's own make and bash.
      - run: PATH="$HOME/.cargo/bin:/usr/bin:/bin" make broker
      - name: Start a broker, produce and consume
        timeout-minutes: 5
        shell: bash
        run: |
          PATH="$HOME/.cargo/bin:/usr/bin:/bin" make run PROFILE=release >broker.log 2>&1 &
          until curl --fail --silent http://127.0.0.1:9644/readyz; do kill -0 $!; sleep 1; done
          # More than the socket's buffers hold.
          seq -f %.0f 3000000 >sent
          target/release/millrace topics create numbers --partitions 1
          target/release/millrace produce numbers <sent
          target/release/millrace consume numbers --group readers --from-beginning --until-end | cmp - sent
      - run: cargo check --locked --workspace --tests
      - run: cargo test --locked --package millrace-metadata --package millrace-log --lib
      - if: failure()
        run: cat broker.log
