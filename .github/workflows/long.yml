# Runs all tests every night, with release builds and those that CI has no time for: `make test-all`.
name: Long tests

on:
  schedule:
    - cron: "47 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test-long:
    runs-on: ubuntu-24.04
    # The most that GitHub allows.
    timeout-minutes: 360
    container:
      image: rust:1.100-bookworm
      # The tests start a Kubernetes node of their own. The runner's first process, `tail`, would not reap orphans.
      options: --privileged --init
      volumes:
        # The tests run Docker in /tmp, and an overlay cannot keep its files on the container's overlay.
        - /tmp
        - /lib/modules:/lib/modules:ro
        - /usr/local/lib/android:/host/android
    env:
      # It would double the size of target/.
      CARGO_INCREMENTAL: 0
    steps:
      - uses: actions/checkout@v6
        with:
          # The tests build an earlier version.
          fetch-depth: 0
      - uses: ./.github/actions/prepare-tests
      - name: Git can read the history, which the upgrade test needs
        run: test "$(git rev-parse --is-shallow-repository)" = false
      - run: make test-all
      - name: The upgrade test was not left out
        run: test ! -e target/tests-output/left-out/upgrade && test ! -e target/tests-output/left-out/kubernetes
