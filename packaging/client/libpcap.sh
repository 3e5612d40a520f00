#!/usr/bin/env bash
# libpcap.sh OUT: unpacks the source of Debian's libpcap as the new directory OUT. It leaves apt's configuration unchanged.
set -euo pipefail
[ $# = 1 ] || { echo "usage: libpcap.sh OUT" >&2; exit 2; }
out=$(readlink -m "$1")
work=$(mktemp -d "$out.XXXXXX")
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir -p lists/partial source

# Uses the mirrors from which this machine gets its packages.
[ -n "$(apt-get indextargets 'Origin: Debian')" ] || apt-get -qq update
# shellcheck disable=SC2016 # apt expands these fields.
apt-get indextargets --format 'deb-src $(REPO_URI) $(RELEASE) main' 'Origin: Debian' | sort -u >sources.list
apt=(apt-get -qq -o "Dir::Etc::SourceList=$work/sources.list" -o Dir::Etc::SourceParts=- -o "Dir::State::lists=$work/lists"
  -o "Dir::Cache=$work" -o "APT::Sandbox::User=$(id -un)")
"${apt[@]}" update
"${apt[@]}" source --download-only libpcap
tar --extract --no-same-owner --strip-components=1 --directory source --file libpcap_*.orig.tar.gz
# notices.py reads Debian's list of the licences.
tar --extract --no-same-owner --directory source --file libpcap_*.debian.tar.* debian/copyright
mv --no-target-directory source "$out"
