# Runs the same script as developers do: `make verify`.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  verify:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: rust:1.100-bookworm
      # The tests start a Kubernetes node of their own. The runner's first process, `tail`, would not reap orphans.
      options: --privileged --init
      volumes:
        # The tests run Docker in /tmp, and an overlay cannot keep its files on the container's overlay.
        - /tmp
        - /lib/modules:/lib/modules:ro
        - /usr/local/lib/android:/host/android
    steps:
      - uses: actions/checkout@v6
      - uses: ./.github/actions/prepare-tests
      - uses: actions/cache@v5
        with:
          path: ~/.cache/millrace
          key: millrace-${{ hashFiles('Cargo.lock', 'tests/setup') }}
          restore-keys: millrace-
      - run: rustup component add clippy rustfmt
      - run: .ci/run
      - name: The Kubernetes tests were not left out
        run: test ! -e target/tests-output/left-out/kubernetes
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: logs-${{ github.run_attempt }}
          path: |
            target/tests-output/**/*.log
            target/tests-output/kube
            target/tests-cache/logs
          retention-days: 7

  macos:
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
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
      - name: A job that is not read from a pipe stays in its queue
        timeout-minutes: 5
        shell: bash
        run: |
          export PATH=$PWD/target/release:$PATH
          millrace queues create workers --topic jobs
          echo one | millrace produce jobs
          millrace consume jobs --queue workers | { sleep 10; }
          test "$(millrace consume jobs --queue workers --until-end | cat)" = one
      - run: cargo check --locked --workspace --exclude millrace-tests --tests
      - run: cargo test --locked --package millrace-metadata --package millrace-log --lib
      - if: failure()
        run: cat broker.log
