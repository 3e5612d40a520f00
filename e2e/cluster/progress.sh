# shellcheck shell=bash
# Sourced by lib.sh: waits for a part of the cluster to start, for as long as it makes progress.

# count_messages: counts the kinds of lines in its input. It ignores words with digits, so a repeated error is no progress.
count_messages() { sed -E 's/[[:alnum:]]*[0-9][[:alnum:]]*| +//g' | sort -u | wc -l; }

# await_start WHAT LOGS COMMAND...: waits until the command succeeds. LOGS names a function that prints the paths of the relevant logs.
#
# Progress is a new kind of line in those logs or in the command's output. After CLUSTER_PATIENCE seconds without any, the script
# prints both and exits. It exits at once if the command returns 255.
await_start() {
  local what=$1 list_logs=$2 patience=${CLUSTER_PATIENCE:-120}; shift 2
  local from=$SECONDS checked=$SECONDS progressed=$SECONDS most=0 outputs="" output code logs count
  while :; do
    output=$("$@" 2>&1) && return || code=$?
    [ "$code" != 255 ] || break
    if ((SECONDS - checked >= patience / 6)); then
      checked=$SECONDS outputs+=$output$'\n'
      mapfile -t logs < <("$list_logs")
      count=$({ cat - "${logs[@]}" <<<"$outputs" 2>/dev/null || true; } | count_messages)
      ((count <= most)) || most=$count progressed=$SECONDS
      ((SECONDS - progressed < patience)) || break
      say "still waiting for $what after $((SECONDS - from)) s"
    fi
    # Frequent polls would take the CPU from a slow start.
    sleep "$((SECONDS - from < 20 ? 0 : 3)).1"
  done
  "$list_logs" | xargs -r -d '\n' tail -v -n 10 >&2 2>/dev/null || true
  say "$output"
  [ "$code" != 255 ] || die "$what failed to start; see the messages above"
  die "$what made no progress for $patience s; see the messages above, or set CLUSTER_PATIENCE to more seconds"
}
