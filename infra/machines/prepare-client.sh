#!/usr/bin/env bash
# Prepares a client for the start of Nomad, or for a shutdown. Its units say when each part runs.
#
#   prepare-client.sh remove_containers | stop_containers SECONDS | end_log_processes | wait_for_consul
set -euo pipefail

containers() { docker ps --quiet --filter label=com.hashicorp.nomad.alloc_id "$@"; }

# After a boot Nomad would take dead containers for running tasks, and pause containers, which Docker starts again,
# for working networks. Without them it builds both anew. The tasks' folders and volumes stay.
remove_containers() {
  systemctl is-active --quiet nomad || containers --all | xargs --no-run-if-empty docker rm --force
}

# Docker leaves them running when it stops, and one that ignores SIGTERM would hold up the shutdown for 90 seconds.
# Docker does not know a task's kill_timeout, so those on a kept volume get the client's maximum.
stop_containers() { # that maximum
  local id mounts paths kept=() others=()
  if systemctl is-active --quiet nomad; then return; fi
  paths=$(cut --delimiter ' ' --fields 2 "${ROOT:-}"/etc/drover/kept-volumes/* 2>/dev/null) || true
  docker ps --no-trunc --filter label=com.hashicorp.nomad.alloc_id --format '{{.ID}} {{.Mounts}}' | {
    while read -r id mounts; do
      if [ -n "$paths" ] && grep --quiet --fixed-strings "$paths" <<<"$mounts"; then kept+=("$id"); else others+=("$id"); fi
    done
    xargs --no-run-if-empty docker stop -t "${1:-10}" <<<"${kept[*]}" &
    xargs --no-run-if-empty docker stop -t 10 <<<"${others[*]}" &
    wait
  }
}

# Two processes of Nomad pass a container's output through a FIFO, and a restart of Docker breaks them. Nomad replaces
# them only if they are gone when it starts; otherwise `nomad alloc logs` ends for good.
end_log_processes() {
  local seen=/run/drover-docker-invocation now fifos label=com.hashicorp.nomad
  now=$(systemctl show --value --property InvocationID docker)
  if grep --quiet --no-messages --line-regexp "$now" "$seen"; then return; fi
  fifos=$(timeout 5 docker ps --filter label=$label.task_name \
    --format "/{{.Label \"$label.alloc_id\"}}/alloc/logs/.{{.Label \"$label.task_name\"}}.stdout.fifo")
  echo "$now" >"$seen"
  [ -n "$fifos" ] || return 0
  find /proc/[0-9]*/fd -lname '/opt/nomad/data/alloc/*.fifo' -printf '%p %l\n' 2>/dev/null |
    grep --fixed-strings "$fifos" | cut --delimiter / --fields 3 | xargs --no-run-if-empty kill -KILL
}

# Nomad logs its tasks in to Consul while it restores them. A longer wait would cost the node its heartbeat.
wait_for_consul() {
  until curl --silent --fail --max-time 1 --output /dev/null http://127.0.0.1:8500/v1/status/leader; do
    [ "$SECONDS" -lt 5 ] || return 0
    sleep 0.3
  done
}

"$@"
