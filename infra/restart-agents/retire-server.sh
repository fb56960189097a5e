#!/bin/sh
# Stops agents of a server for good, or takes that back. On SIGINT, unlike SIGTERM, Nomad and Consul leave raft first.
# Systems Manager puts the parameters in, and allows only the values that the document lists.
set -eu
units='{{ Units }}'
action='{{ Action }}'

# An order can wait a minute for its delivery. After a boot it may be older than an election, during which no agent can
# leave: it would stop as a voter. Drover sends the order again if it still holds.
if [ "$action" = stop ] && [ "$(cut -d. -f1 /proc/uptime)" -lt 60 ]; then
  echo "the machine has only just booted: its agents go on" >&2
  exit 1
fi

for unit in $units; do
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
