# This workflow has never run. `make check-workflows` checks it with actionlint.
# It builds and tests the files of a release and keeps them as artifacts. It publishes nothing.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    # The tests use Debian 12's packages, create namespaces and load BPF programs.
    container:
      image: rust:1.95-bookworm
      options: --privileged
    strategy:
      fail-fast: false
      matrix:
        include:
        # This job also builds the plugin for macOS and Windows, so that one krew manifest lists them with Linux.
        - {directory: dist, targets: test-dist test-dist-clients}
        - {directory: dist-arm64, targets: test-dist-arm64}
    env:
      RELEASE_TAG: ${{ github.ref_type == 'tag' && github.ref_name || '' }}
      # The images of both architectures have the same names, so each needs its own path.
      REGISTRY: ${{ vars.REGISTRY || 'localhost' }}${{ matrix.directory == 'dist-arm64' && '/arm64' || '' }}
    steps:
    - uses: actions/checkout@v4
      with: {fetch-depth: 0, persist-credentials: false}
    - uses: mamba-org/setup-micromamba@v2
      with: {micromamba-version: 2.9.0-0, init-shell: none}
    - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
    - run: make ${{ matrix.targets }}
    - uses: actions/upload-artifact@v4
      with:
        name: ${{ matrix.directory }}
        path: target/${{ matrix.directory }}
        if-no-files-found: error
