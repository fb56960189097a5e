#!/usr/bin/env bash
# Grows the file system of each kept volume to the size of its disk, and reports to Consul whether it can be written.
# It runs every minute. A disk that hangs makes the script hang, and so is never reported as failed.
set -euo pipefail

root=${ROOT:-} # for tests
state=$root/run/drover/kept-volumes
# shellcheck source=infra/machines/mount-volumes.sh
source "$root/usr/local/share/drover/mount-volumes.sh"

# A new access time needs no free space, and leaves no file: PostgreSQL, for one, insists on an empty directory.
is_writable() { mountpoint --quiet "$1" && touch -a --no-create "$1" && sync "$1"; } # path

# The token is passed on stdin, where other users can't read it.
consul() { # path of the API, options of curl
  jq --raw-output '"X-Consul-Token: " + .acl.tokens.agent' "$root/etc/consul.d/90-drover.json" |
    curl --silent --fail --max-time 5 --request PUT --header @- "http://127.0.0.1:8500/v1/agent/service/$1" "${@:2}" >/dev/null
}

# The check belongs to a service of its own. A critical check of the node would take all of the node's services out of DNS.
# The id is `failedVolumeService` in core/contracts/stored/kept-volumes.ts.
report_failure() { # path
  echo "drover: the kept volume at $1 is not mounted, or can't be written"
  # Consul keeps the service across a reboot, so the mark is on the root disk.
  touch "$reported"
  consul register --data "$(jq --null-input --compact-output --arg id "drover-failed-volume:$1" \
    '{ID: $id, Name: "drover-failed-volume", Check: {TTL: "1h", Status: "critical"}}')"
}

watch_volume() { # volume id, device, path, type
  local size reported=$root/var/lib/drover/$1.failed
  is_writable "$3" || { report_failure "$3"; return; }
  if [ -e "$reported" ] && consul "deregister/drover-failed-volume:$3"; then rm "$reported"; fi
  size=$(blockdev --getsize64 "$2") || return
  [ -e "$state/$1.$size" ] || { grow_file_system "$2" "$3" "$4" && touch "$state/$1.$size"; }
}

mkdir --parents "$state"
for file in "$root"/etc/drover/kept-volumes/*; do
  read -r _ path <"$file"
  # A standby has no such line yet.
  read -r device _ type _ < <(grep --no-messages --fixed-strings " $path " "$root/etc/fstab") || continue
  watch_volume "${file##*/}" "$device" "$path" "$type" || true
done
