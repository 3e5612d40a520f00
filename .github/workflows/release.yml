# This workflow has never run. `make check-workflows` checks it with actionlint.
# It builds and tests the files of a release and keeps them as artifacts. For a tag, it also publishes them.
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
      image: rust:1.100-bookworm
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
      HOMEPAGE: ${{ github.server_url }}/${{ github.repository }}
      DIST_URL: ${{ github.server_url }}/${{ github.repository }}/releases/download/${{ github.ref_name }}
    steps:
    - uses: actions/checkout@v7
      with: {fetch-depth: 0, persist-credentials: false}
    - uses: mamba-org/setup-micromamba@v3
      with: {micromamba-version: 2.9.0-0, init-shell: none}
    - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
    # An image's name must be in lower case, and a repository's need not be.
    - run: make ${{ matrix.targets }} REGISTRY="ghcr.io/${GITHUB_REPOSITORY,,}"
      shell: bash
    - uses: actions/upload-artifact@v7
      with:
        name: ${{ matrix.directory }}
        path: target/${{ matrix.directory }}
        if-no-files-found: error

  publish:
    if: github.ref_type == 'tag'
    needs: release
    # The runner has skopeo, Helm and gh.
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
    - uses: actions/checkout@v7
      with: {persist-credentials: false}
    # Each artifact gets its own directory, because some files have the same name in both.
    - uses: actions/download-artifact@v8
      with: {path: target}
    - name: Push the images and the chart
      shell: bash
      run: |
        skopeo login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
        helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
        REGISTRY=ghcr.io/$GITHUB_REPOSITORY packaging/publish.sh target/publish target/dist target/dist-arm64 | tee target/notes.md
    # The release exists already if it was made on GitHub's site, or if this job runs again.
    - name: Attach the packages
      run: |
        if gh release view "$GITHUB_REF_NAME" >/dev/null 2>&1; then
          gh release upload "$GITHUB_REF_NAME" --clobber target/publish/*
        else
          gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file target/notes.md target/publish/*
        fi
