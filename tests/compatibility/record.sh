#!/usr/bin/env bash
# Record the stored data of a release: record.sh /path/to/its/python NEW_DIRECTORY [PORT]
# Never record over data/. A new format gets a new directory and its own expected values.
set -euo pipefail
here="$(cd "$(dirname "$0")" && pwd)"
url="http://127.0.0.1:${3:-18473}"
release=("$1" -c 'import runpy, socket
socket.gethostname = lambda: "node-a"
runpy.run_module("cronstable", run_name="__main__")')

mkdir "$2"
cd "$2"
{ cat "$here/cronstable.yaml"; echo "web: {listen: ['$url']}"; } >config.yaml
trap 'kill $(jobs -p) 2>/dev/null || true' EXIT

start_daemon() {
  "${release[@]}" -c config.yaml &
  sleep 5
  kill -0 $!
}

# A graceful stop writes the counters.
start_daemon
"${release[@]}" pause paused --for 2h --note maintenance --url "$url"
"${release[@]}" run failing --url "$url"
sleep 2
kill $!
wait $!

# The gap causes a catch-up. SIGKILL leaves a held lease and an open in-flight record.
sleep 3
start_daemon
"${release[@]}" run slow --url "$url"
sleep 1
kill -KILL $!
wait $! || true

"${release[@]}" state backup -c config.yaml backup.jsonl
rm config.yaml
find . -name '*.lock' -delete
