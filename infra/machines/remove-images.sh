#!/usr/bin/env bash
# Removes unused container images while the disk is filling, the least recently used first. It runs every minute.
# Nomad keeps an image for `gc.image_delay` however full the disk is, and for ever if it restarts meanwhile.
#
#   remove-images.sh
set -euo pipefail

# Below the 88% from which Nomad destroys ended allocations.
MAX_PERCENT=80
# Nomad's default delay. A task that is being started or restarted has no container yet.
MIN_UNUSED_MINUTES=3

root=${DESTDIR:-} # for tests
# A file for each image, whose time is that of the image's last use.
last_used=$root/run/drover/images

# An image without a digest was built or loaded here, and can't be pulled again.
pulled_images() { docker image ls --digests --no-trunc --format '{{.ID}} {{.Digest}}' | awk '$2 != "<none>" { print $1 }'; }

# Not `docker inspect`, which hangs on a container that can't stop.
used_images() {
  docker ps --all --no-trunc --format '{{.Image}}' | xargs --no-run-if-empty docker image inspect --format '{{.Id}}'
}

is_filling() {
  df --output=pcent,ipcent "$root/var/lib/docker" | tr -d % |
    awk -v max=$MAX_PERCENT '$1 + 0 >= max || $2 + 0 >= max { found = 1 } END { exit !found }'
}

# Docker's socket would start a Docker that was stopped.
systemctl is-active --quiet docker || exit 0
mkdir --parents "$last_used"
cd "$last_used"
pulled_images | while read -r image; do [ -e "$image" ] || touch "$image"; done
used_images | xargs --no-run-if-empty touch --no-create
for image in $(find . -type f -mmin +$MIN_UNUSED_MINUTES -printf '%T@ %f\n' | sort --numeric-sort | cut --delimiter ' ' --fields 2); do
  is_filling || break
  # Without --force Docker keeps an image with several tags. It never removes that of a running container.
  if docker image rm --force "$image" &>/dev/null; then echo "drover: removed the unused image $image, since the disk is filling"; fi
  rm "$image"
done
