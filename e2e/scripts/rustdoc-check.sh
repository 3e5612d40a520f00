#!/usr/bin/env bash
# Replaces rustdoc in `make verify`. It runs the same lints, and saves half of the time by writing no pages.
RUSTC_BOOTSTRAP=1 exec rustdoc -Zunstable-options --check "$@"
