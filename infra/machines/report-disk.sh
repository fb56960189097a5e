#!/usr/bin/env bash
# Writes the largest allocation to the console while the disk is nearly full. Drover reads it there, since neither Run
# Command nor a log works on a full disk. It writes no file.
#
#   report-disk.sh
set -euo pipefail

# Below the 95% from which Drover calls a disk full, so that the line is there by then.
FULL_PERCENT=90

root=${DESTDIR:-} # for tests
allocations=$root/opt/nomad/data/alloc

# Lines "ALLOCATION BYTES": its directory, and the writable layer of each of its containers.
sizes() {
  du --one-file-system --block-size 1 --max-depth 1 "$allocations" | sed -En 's|^([0-9]+)\s.*/([0-9a-f-]{36})$|\2 \1|p'
  docker ps --all --quiet --filter label=com.hashicorp.nomad.alloc_id |
    timeout 60 xargs --no-run-if-empty docker inspect --size \
      --format '{{index .Config.Labels "com.hashicorp.nomad.alloc_id"}} {{.SizeRw}}'
}

[ -d "$allocations" ] || exit 0
used=$(df --output=pcent,ipcent "$allocations" | grep --only-matching '[0-9]\+' | sort --numeric-sort | tail --lines 1)
[ "$used" -ge "$FULL_PERCENT" ] || exit 0
megabytes=$(df --output=used --block-size 1M "$allocations" | grep --only-matching '[0-9]\+')
# Files and containers come and go while they are counted.
{ sizes 2>/dev/null || true; } | awk -v used="$megabytes" '{ bytes[$1] += $2; if (bytes[$1] > bytes[largest]) largest = $1 }
  END { if (largest) printf "drover: the largest allocation is %.8s, with %d of %d MB\n", largest, bytes[largest] / 1048576, used }' \
  >>"$root/dev/console"
