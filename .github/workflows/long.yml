# Runs all tests every night, with release builds and those that CI has no time for: `make test-all`.
# It also compares the public interfaces with the last release.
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
    timeout-minutes: 300
    container:
      image: rust:1.95-bookworm
      # The tests start a Kubernetes node of their own.
      options: --privileged
    steps:
      - uses: actions/checkout@v4
        with:
          # The tests build an earlier version.
          fetch-depth: 0
      # The checkout belongs to another user than the container's. Without its history, the upgrade test would be left out.
      - name: Allow Git to read the history
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          test "$(git rev-parse --is-shallow-repository)" = false
      - run: make interfaces
      - run: make test-all
        if: ${{ !cancelled() }}
      - name: The upgrade test was not left out
        run: test ! -e target/tests-output/left-out/upgrade && test ! -e target/tests-output/left-out/kubernetes
