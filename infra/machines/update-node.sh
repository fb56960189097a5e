# Gives a machine outside AWS the deployed programs and files, while its tasks run. It follows site-machine.sh, and can be
# run again. It ends with 75 if it has changed nothing because the link is cut, and with 1 if the machine is not healthy again.
# shellcheck shell=bash disable=SC2154
export HOME=~root # Run Command sets none.

PATIENCE_SECONDS=${PATIENCE_SECONDS:-180}
# Longer than an agent needs to read its files and restore its tasks, where it would fail.
SETTLE_SECONDS=${SETTLE_SECONDS:-15}

invocation_of() { systemctl show --value --property InvocationID "$@"; }

# The token is passed on stdin, where other users can't read it.
count_critical_checks() {
  jq --raw-output '"X-Consul-Token: " + .acl.tokens.agent' "$root/etc/consul.d/90-drover.json" |
    curl --silent --fail --max-time 5 --header @- http://127.0.0.1:8500/v1/agent/checks |
    jq --exit-status 'map(select(.Status == "critical")) | length'
}

# Prints what is wrong. The agents of an existing cluster have ports and certificates that only their owner knows.
fault_of() { # unit
  local ask=(curl --silent --fail --max-time 5 --output /dev/null) now
  if ! systemctl is-active --quiet "$1"; then
    echo "it does not run"
  elif [ -z "$SOFTWARE" ]; then
    return
  elif [ "$1" = consul ]; then
    "${ask[@]}" 'http://127.0.0.1:8500/v1/catalog/node/none?consistent' || { echo "it does not reach its servers" && return; }
    now=$(count_critical_checks) || { echo "it does not list its checks" && return; }
    [ "$now" -le "${critical:-$now}" ] || echo "$now of its checks are critical, and before the update $critical were"
  elif [ "$1" = nomad ]; then
    "${ask[@]}" --cacert "$root/etc/nomad.d/tls/ca.pem" https://localhost:4646/v1/status/leader ||
      { echo "it does not reach its servers" && return; }
    [[ $restarted != *nomad* || $(journalctl --output cat "_SYSTEMD_INVOCATION_ID=$(invocation_of nomad)") = *"node registration complete"* ]] ||
      echo "it has not registered"
  fi
}

await_health() { # unit
  local fault until=$((SECONDS + PATIENCE_SECONDS))
  while fault=$(fault_of "$1"); [ -n "$fault" ]; do
    [ "$SECONDS" -lt "$until" ] || fail "$1 is not healthy: $fault. Its log ends with:
$(journalctl --unit "$1" --lines 10 --no-pager --output cat)"
    sleep 1
  done
}

main() {
  local unit before critical restarted=
  check_machine
  exec 7<"$registration"
  flock --nonblock 7 || fail "another update of this machine is running"
  if [ -n "$SOFTWARE" ] && ! reaches_servers; then
    say "it does not reach $SERVERS"
    exit 75
  fi
  critical=$(count_critical_checks 2>/dev/null) || critical=
  enter_folder
  set_up
  for unit in "${UNITS[@]}"; do
    systemctl is-enabled --quiet "$unit" 2>/dev/null || continue
    if [ "$(digest_of "$unit")" != "$(cat "$root/var/lib/drover/runs-with/$unit" 2>/dev/null)" ]; then
      restarted+=" $unit"
      systemctl restart "$unit" || true
    fi
    await_health "$unit"
    note_files_of "$unit"
  done
  before=$(invocation_of consul nomad)
  [ -z "$restarted" ] || sleep "$SETTLE_SECONDS"
  [ "$(invocation_of consul nomad)" = "$before" ] || fail "an agent has ended again: see journalctl --unit consul --unit nomad"
  [ -z "$SOFTWARE" ] || await_health consul
  say "it is up to date${restarted:+, and has restarted$restarted}"
}
main </dev/null
