#!/usr/bin/env bash
# Packs what test hosts download into the current folder: the archives of the programs, and Docker images.
# The environment has DISK, REPOSITORY, the path of each program, and for the shop SHOP_ROOT.
set -euo pipefail
architecture=$(chroot "$DISK" dpkg --print-architecture)
mkdir -p software images

# The cluster starts with the old programs, and is upgraded.
for prefix in old_ ""; do
  for program in consul nomad vault; do
    variable=$prefix$program
    version=$("${!variable}" version | jq -Rrn '[inputs | scan("v([0-9.]+)")][0][0]')
    python3 -c 'import sys, zipfile; zipfile.ZipFile(sys.argv[1], "w", strict_timestamps=False).write(*sys.argv[2:])' \
      "software/${program}_${version}_linux_$architecture.zip" "${!variable}" "$program"
    echo "{\"$program\": \"$version\"}"
  done | jq --slurp add >"${prefix}versions.json"
done
tar -c -C "${CNI_PATH:-$DISK/usr/lib/cni}" . | gzip -1 >"software/cni-plugins-linux-$architecture.tgz"
(cd software && openssl sha256 -r ./*linux* | sed 's| \*\./|  |' >checksums)

pack_layer() { # name, configuration
  tar -c -C layer . | tee "images/$1.tar" | openssl sha256 -r | jq -R --arg architecture "$architecture" \
    '{$architecture, os: "linux", rootfs: {type: "layers", diff_ids: ["sha256:" + .[:64]]}, config: '"$2}" >"images/$1.json"
  rm -r layer
}

# Makes an image of what is in `layer`, with busybox, a program and its libraries.
image() { # name, configuration, the program's name and path
  mkdir -p layer/{bin,etc} && mkdir -m 1777 layer/tmp
  cp "$DISK/bin/busybox" layer/bin && chroot layer /bin/busybox --install -s /bin
  printf '%s\n' root:x:0:0::/: node:x:1000:1000::/: nobody:x:65534:65534::/: >layer/etc/passwd
  if [ $# = 4 ]; then
    cp "$4" "layer/bin/$3"
    # Some programs need the loader although ldd calls them static. The shell names it.
    { ldd /bin/sh && ldd "$4" || true; } 2>/dev/null | grep -oP '/.*?(?= \(0x| =>)' | sort -u |
      xargs -d '\n' cp --parents -L -t layer
    # The loader finds libraries outside the system's folders only through its cache.
    cp /etc/ld.so.cache layer/etc
  fi
  pack_layer "$1" "$2"
}

image busybox '{Cmd: ["sh"]}'
image traefik '{Entrypoint: ["traefik"]}' traefik "$traefik"
install -D "$promtool" layer/bin/promtool
image prometheus '{Entrypoint: ["prometheus"], User: "nobody"}' prometheus "$prometheus"

# Debian's build reads its default templates from files. The job uses none of them.
for name in default email; do install -D -m 644 /dev/null "layer/usr/share/prometheus/alertmanager/$name.tmpl"; done
image alertmanager '{Entrypoint: ["alertmanager"], User: "nobody"}' alertmanager "$alertmanager"

example=$REPOSITORY/examples/hello
instruction() { sed -n "s/^$1 //p" "$example/Dockerfile"; }
copy=$(instruction COPY)
(target=$PWD/layer${copy##* } && cd "$example" && install -D -m 644 -t "$target" ${copy% *})
image hello "{Cmd: $(instruction CMD), User: \"$(instruction USER)\"}" node "$node"

if [ -n "${SHOP_ROOT:-}" ]; then
  mkdir layer
  tar -c -C "$SHOP_ROOT" --exclude=./{dev,var/cache,var/lib,usr/share/{doc,man,locale,perl*}} \
    --exclude={'libLLVM*','libz3*','libperl*',perl,bitcode} . | tar -x -C layer
  install -D -m 755 -t layer/usr/local/bin "$REPOSITORY"/test/machines/shop/{shop.py,database.sh,postgres.sh}
  pack_layer shop '{Cmd: ["sh"]}'
  ln images/{shop,postgres}.tar
  jq '.config = {Entrypoint: ["postgres.sh"]}' images/shop.json >images/postgres.json
fi
