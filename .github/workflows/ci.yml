# This workflow has never run. `make check-workflows` checks it with actionlint.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The tests use Debian 12's packages, create namespaces and load BPF programs.
    container:
      image: rust:1.100-bookworm
      options: --privileged
    strategy:
      fail-fast: false
      matrix:
        command: [.ci/run, make docs check-release check-workflows, make test-client check-client]
    steps:
    - uses: actions/checkout@v7
      with: {persist-credentials: false}
    - uses: mamba-org/setup-micromamba@v3
      with: {micromamba-version: 2.9.0-0, init-shell: none}
    - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
    - run: ${{ matrix.command }}
