#!/bin/sh
# Stops agents of a server for good, takes that back, or restarts them. On SIGINT, unlike SIGTERM, Nomad and Consul leave
# raft first.
# Systems Manager puts the parameters in, and allows only the values that the document lists.
set -eu
units='{{ Units }}'
action='{{ Action }}'

# An order can wait a minute for its delivery. After a boot it may be older than an election, during which no agent can
# leave: it would stop as a voter. Drover sends the order again if it still holds. An agent that was to be restarted has
# just started, and the quorum may count on it again.
if [ "$action" != start ] && [ "$(cut -d. -f1 /proc/uptime)" -lt 60 ]; then
  echo "the machine has only just booted: its agents go on" >&2
  exit 1
fi

# Without a leader an agent can't leave, and would stop as a voter that the election needs. Both requests go to the
# leader, so they fail before the agent itself has noticed its death. An agent that does not run has no vote to lose.
may_stop() {
  url='https://127.0.0.1:4646/v1/status/leader'
  [ "$1" = nomad ] || url='http://127.0.0.1:8500/v1/catalog/services?consistent'
  # 7: the connection was refused.
  curl --silent --fail --insecure --max-time 10 --output /dev/null "$url" || [ $? = 7 ]
}

status=0
for unit in $units; do
  if [ "$action" = restart ]; then
    # systemd would wake a frozen agent first, and a leader then expires all heartbeats and sessions at once.
    systemctl kill --kill-who=main --signal=KILL "$unit" || true
    systemctl restart "$unit" || status=1
    continue
  fi
  if [ "$action" = stop ] && ! may_stop "$unit"; then
    echo "$unit does not reach a leader: it goes on" >&2
    status=1
    continue
  fi
  file="/etc/systemd/system/$unit.service.d/retired.conf"
  if [ "$action" = stop ]; then
    mkdir -p "$(dirname "$file")"
    # The condition keeps the agent from joining again after a reboot.
    printf '[Unit]\nConditionPathExists=!%s\n[Service]\nKillSignal=SIGINT\n' "$file" >"$file"
  else
    rm -f "$file"
  fi
  systemctl daemon-reload
  systemctl "$action" "$unit"
done
exit "$status"
