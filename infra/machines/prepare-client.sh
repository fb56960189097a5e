#!/usr/bin/env bash
# Runs before each start of a Nomad client. Nomad starts even if a part of it fails.
set -uo pipefail

# After a reboot Nomad would take dead containers for running tasks, and pause containers, which Docker starts again,
# for working networks. Without them it builds both anew. The tasks' folders and volumes stay.
remove_containers_of_last_boot() {
  local marker=/run/drover-client-prepared
  [ ! -e "$marker" ] || return 0
  touch "$marker" || return
  timeout 20 docker ps --all --quiet --filter label=com.hashicorp.nomad.alloc_id |
    timeout 40 xargs --no-run-if-empty docker rm --force >/dev/null
}

# Nomad logs its tasks in to Consul while it restores them. A longer wait would cost the node its heartbeat.
wait_for_consul() {
  local until=$((SECONDS + 5))
  until curl --silent --fail --max-time 1 --output /dev/null http://127.0.0.1:8500/v1/status/leader; do
    [ "$SECONDS" -lt "$until" ] || return 0
    sleep 0.3
  done
}

remove_containers_of_last_boot
wait_for_consul
