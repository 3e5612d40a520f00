#!/usr/bin/env bash
# Checks that the chart, the changelog, the manual and its figures have the version in Cargo.toml.
#
# With RELEASE_TAG, the files are for publication. The tag must then name this version and this commit, the checkout must be clean,
# and the changelog must not call the version unreleased.
set -euo pipefail
# shellcheck source=packaging/lib.sh
. "$(dirname "$(readlink -f "$0")")/lib.sh"
cd "$CHECKOUT"
version=$(workspace_field version)
failed=0

problem() { echo "check-release.sh: $*" >&2; failed=1; }

check_chart() {
  local key
  for key in version appVersion; do
    grep -qxF "$key: $version" charts/sluice/Chart.yaml || problem "set $key to $version in charts/sluice/Chart.yaml"
  done
}

check_changelog() {
  case $(grep -m 1 '^## ' CHANGELOG.md) in
    "## $version") ;;
    "## $version (unreleased)") [ -z "${RELEASE_TAG:-}" ] || problem "remove '(unreleased)' from CHANGELOG.md" ;;
    *) problem "the first section of CHANGELOG.md must be '## $version'" ;;
  esac
  awk '/^## / {section++} section == 1 && /^\* / {found = 1} END {exit !found}' CHANGELOG.md ||
    problem "the first section of CHANGELOG.md lists no change"
}

# Commands in the manual name images and packages with their version.
check_manual() {
  local place
  while read -r place; do
    [[ $place = *[-_:]"$version" ]] || problem "$place: change the version to $version"
  done < <(grep -rnoE 'sluice[a-z-]*[-_:][0-9]+\.[0-9]+\.[0-9]+' README.md docs charts/sluice/README.md --include='*.md')
  for place in examples/gitops/{sluice/release,argocd/applications,.github/workflows/check}.yaml; do
    grep -qE "[- ]$version" "$place" || problem "$place: change the version to $version"
  done
}

# A page's results stand between two marks, and name the build that they describe.
# The benchmarks run at the end of a version's work, so an unreleased version may still show the figures of the last release.
check_figures() {
  local place released
  released=$(awk '/^## / && !/unreleased/ {print $2; exit}' CHANGELOG.md)
  while read -r place; do
    problem "$place: these figures are not from a release build of $version: run their benchmark again"
  done < <(find docs -name '*.md' -exec awk -v current="Sluice $version, release build" -v released="Sluice $released, release build" '
    /^<!-- .*: from here on / {place = FILENAME ":" FNR; found = 0}
    index($0, current) || index($0, released) {found = 1}
    /^<!-- .*: to here -->/ && !found {print place}' {} +)
}

check_tag() {
  [ "$RELEASE_TAG" = "v$version" ] || problem "the tag of this version is v$version, not $RELEASE_TAG"
  [ "$(git rev-parse --quiet --verify "refs/tags/$RELEASE_TAG^{commit}")" = "$(git rev-parse HEAD)" ] ||
    problem "the tag $RELEASE_TAG does not point to this commit"
  [ -z "$(git status --porcelain)" ] || problem "the checkout has uncommitted changes"
  [ -z "${PREBUILT:-}" ] || problem "a release must be compiled from its tag: unset PREBUILT"
}

[[ $version =~ ^[0-9]+\.[0-9]+\.[0-9]+$ ]] || problem "the version in Cargo.toml must be MAJOR.MINOR.PATCH, not '$version'"
check_chart
check_changelog
check_manual
check_figures
[ -z "${RELEASE_TAG:-}" ] || check_tag
[ $failed = 0 ] || exit 1
if [ -n "${RELEASE_TAG:-}" ]; then echo "ok: release $version"; else echo "ok: a trial build of $version, without RELEASE_TAG"; fi
