#!/bin/sh
# The outage recovery of Consul, Nomad and Vault on a surviving server, in the two steps of `drover recover`:
#   stop    stops the agents, and prints this server as a peer: INSTANCE,ADDRESS,CONSUL_ID,NOMAD_ID
#   start   writes these peers into each agent's peers.json, which the agent applies and deletes when it starts
# Systems Manager puts the parameters in, and allows only the values that the document lists.
set -eu
units='{{ Units }}'
action='{{ Action }}'
peers='{{ Peers }}'

# Only a leader answers these requests.
has_leader() { # unit
  case $1 in
    consul) url='http://127.0.0.1:8500/v1/catalog/services?consistent' ;;
    nomad) url='https://127.0.0.1:4646/v1/status/leader' ;;
    vault) url='https://127.0.0.1:8200/v1/sys/internal/ui/mounts' ;;
  esac
  [ "$(curl --silent --insecure --max-time 3 --output /dev/null --write-out '%{http_code}' "$url")" = 200 ]
}

write_peers() { # unit, raft's folder, the column of its id, raft's port
  printf %s "$peers" | jq --raw-input \
    "[splits(\" \") | split(\",\") | {id: .[$3], address: (.[1] + \":$4\"), non_voter: false}]" >"$2/peers.new"
  chown "$1" "$2/peers.new"
  mv "$2/peers.new" "$2/peers.json"
}

for unit in $units; do
  if has_leader "$unit"; then
    echo "$unit has a leader, and needs no recovery" >&2
    exit 1
  fi
done

# shellcheck source=/dev/null
. /etc/vault.d/own.env
address=${VAULT_CLUSTER_ADDR#https://}
own=$VAULT_RAFT_NODE_ID,${address%:*},$(cat /opt/consul/node-id),$(cat /opt/nomad/data/server/node-id)
# systemd would wake a frozen agent first, and a leader then expires all heartbeats and sessions at once.
# shellcheck disable=SC2086
systemctl kill --kill-who=main --signal=KILL $units || true
# shellcheck disable=SC2086
systemctl stop $units
if [ "$action" = stop ]; then
  echo "$own"
  exit
fi

case " $peers " in
  *" $own "*) ;;
  *) echo "this server is not among the peers" >&2 && exit 1 ;;
esac
for unit in $units; do
  case $unit in
    consul) write_peers consul /opt/consul/raft 2 8300 ;;
    nomad) write_peers nomad /opt/nomad/data/server/raft 3 4647 ;;
    vault) write_peers vault /opt/vault/data/raft 0 8201 ;;
  esac
  # The server may have been told to leave.
  rm -f "/etc/systemd/system/$unit.service.d/retired.conf"
done
systemctl daemon-reload
# shellcheck disable=SC2086
systemctl start $units
for unit in $units; do
  attempts=0
  until has_leader "$unit"; do
    [ $((attempts += 1)) -lt 60 ] || { echo "$unit has elected no leader: see journalctl -u $unit" >&2 && exit 1; }
    sleep 2
  done
done
