#!/bin/sh
# A shell worker that uses curl and jq. For each run, it starts a program with the payload on stdin.
#
#     CARILLON_URL=http://127.0.0.1:7410 CARILLON_TOKEN=... ./worker.sh HANDLER PROGRAM [ARGUMENT...]
set -u
handler=$1
shift
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
trap 'exit 0' TERM INT

call() { # Usage: call ENDPOINT < BODY
  curl --silent --show-error --max-time 90 --data-binary @- -H "Authorization: Bearer $CARILLON_TOKEN" \
    -H 'Content-Type: application/json' "$CARILLON_URL/v1/worker/$1"
}

keep() { # Sends heartbeats. Stops the program if the lease ends or this script dies.
  while sleep 10; do
    if ! kill -0 $$ 2>/dev/null; then kill "$program"; exit; fi # $$ is the main script, even in this subshell.
    over=$(jq -n --arg lease "$lease" '{runs: [{lease: $lease}]}' | call heartbeat | jq '.over | length')
    if [ "${over:-0}" -gt 0 ]; then kill "$program"; fi
  done
}

while :; do
  jq -n --arg worker "$(hostname)/$$" --arg handler "$handler" '{worker: $worker, handlers: [$handler], lease: "30s"}' |
    call fetch >"$work/answer" || { sleep 1; continue; }
  if jq -er '.error.message // empty' "$work/answer" >&2; then exit 1; fi
  jq '.runs[0] // empty' "$work/answer" >"$work/run"
  [ -s "$work/run" ] || continue
  lease=$(jq -r .lease "$work/run")
  CARILLON_RUN=$(jq -r .run "$work/run")
  export CARILLON_RUN

  jq -c .payload "$work/run" | "$@" >"$work/out" 2>"$work/log" &
  program=$!
  keep &
  keeper=$!
  wait "$program"
  code=$?
  kill "$keeper"

  # The program's stdout becomes the result, and its stderr becomes the log.
  jq -n --arg lease "$lease" --argjson code "$code" --rawfile out "$work/out" --rawfile log "$work/log" '
    {lease: $lease, log: ($log | split("\n") | map(select(. != "")))[:1000]} +
    if $code == 0 then {result: ($out | rtrimstr("\n"))} else {error: "exit code \($code)"} end | {runs: [.]}' |
    call end | jq -r '.refused[]?.message'
done
