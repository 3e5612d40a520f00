#!/usr/bin/env bash
# Runs the soak tests, and prints the time of each. `make soak` builds them first. Usage: soak.sh [STAGE...]
#
# With the default sizes, all stages finish within an hour on two cores. docs/development/test-suites.md lists the variables.
set -euo pipefail
export LC_ALL=C
cd "$(dirname "$(readlink -f "$0")")/../.."

STAGES=(replacements replicas decoders outage steady rotation packets)
ALONE=(--test-threads=1 --nocapture)

run_stage() {
  case $1 in
    replacements)
      SLUICE_REPLACEMENTS=${REPLACEMENTS:-200} cargo test --workspace --test datapath -- replace:: --nocapture ;;
    replicas)
      SLUICE_SEEDS=${SEEDS:-500} cargo test --workspace --lib simulation:: -- --nocapture ;;
    decoders)
      SLUICE_MUTATIONS=${MUTATIONS:-20000} cargo test --workspace --test e2e -- decoders:: "${ALONE[@]}" ;;
    outage)
      SLUICE_API_AWAY=${API_AWAY:-300} cargo test --workspace --test e2e -- apiserver::outages:: "${ALONE[@]}" ;;
    steady)
      SLUICE_STEADY=${STEADY:-300} cargo test --workspace --test e2e -- apiserver::slow:: "${ALONE[@]}" ;;
    rotation)
      SLUICE_AUTHORITY=1 make test-upgrade TESTS=install_upgrade_disruptions ;;
    packets)
      make fuzz PACKETS="${PACKETS:-1000000}" ;;
  esac
}

for stage in "$@"; do
  [[ " ${STAGES[*]} " = *" $stage "* ]] || { echo "soak.sh: no stage is named $stage; choose from: ${STAGES[*]}" >&2; exit 2; }
done
[ $# = 0 ] || STAGES=("$@")

# A failure does not stop the later stages, so that one run reports all problems.
summary="" failed=0
for stage in "${STAGES[@]}"; do
  echo "==> soak: $stage"
  start=$SECONDS
  result=passed
  if ! run_stage "$stage"; then
    result=FAILED
    failed=1
  fi
  summary+=$(printf '%-14s %s after %d s' "$stage" "$result" $((SECONDS - start)))$'\n'
done
printf '%sThe soak took %d min.\n' "$summary" $((SECONDS / 60))
exit "$failed"
