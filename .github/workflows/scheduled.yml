# This workflow has never run. `make check-workflows` checks it with actionlint.
# It runs the suites that a release needs and that are too slow for each change.
name: Release suites

on:
  schedule:
  - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  suite:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    # The tests use Debian 12's packages, create namespaces and load BPF programs.
    container:
      image: rust:1.100-bookworm
      options: --privileged
    strategy:
      fail-fast: false
      matrix:
        # test-chaos picks a new seed each week, and prints it.
        target: [test-full, test-upgrade, test-apps, test-kernels, test-cni, test-chaos, test-simulation, test-dist]
    steps:
    # The upgrade and chaos tests build the previous release from the history.
    - uses: actions/checkout@v7
      with: {fetch-depth: 0, persist-credentials: false}
    - uses: mamba-org/setup-micromamba@v3
      with: {micromamba-version: 2.9.0-0, init-shell: none}
    - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
    - run: make ${{ matrix.target }}
