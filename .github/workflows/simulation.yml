# Runs the simulations with new seeds every night. A failure prints its seed.
name: Simulation

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  simulate:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v6
      - run: make simulate SEEDS=20000
