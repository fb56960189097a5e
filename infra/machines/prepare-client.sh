#!/usr/bin/env bash
# Prepares a client for the start of Nomad, or for a shutdown. Its units say when each part runs.
#
#   prepare-client.sh remove_containers | stop_containers | wait_for_consul
set -euo pipefail

containers() { docker ps --quiet --filter label=com.hashicorp.nomad.alloc_id "$@"; }

# After a boot Nomad would take dead containers for running tasks, and pause containers, which Docker starts again,
# for working networks. Without them it builds both anew. The tasks' folders and volumes stay.
remove_containers() {
  systemctl is-active --quiet nomad || containers --all | xargs --no-run-if-empty docker rm --force
}

# Docker leaves them running when it stops, and one that ignores SIGTERM would hold up the shutdown for 90 seconds.
stop_containers() {
  systemctl is-active --quiet nomad || containers | xargs --no-run-if-empty docker stop -t 10
}

# Nomad logs its tasks in to Consul while it restores them. A longer wait would cost the node its heartbeat.
wait_for_consul() {
  until curl --silent --fail --max-time 1 --output /dev/null http://127.0.0.1:8500/v1/status/leader; do
    [ "$SECONDS" -lt 5 ] || return 0
    sleep 0.3
  done
}

"$1"
