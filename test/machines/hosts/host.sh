#!/usr/bin/env bash
# The power and the terminal of a test host, a container of systemd-nspawn. It runs in the hub's namespaces.
#
#   host.sh FOLDER format                   gives it a file system of its own, which a test may fill
#   host.sh FOLDER boot DISK ADDRESS LOGS   runs the host; ends with 133 when that wants to reboot
#   host.sh FOLDER run COMMAND...           runs a command on it
#   host.sh FOLDER cut                      takes its power away
#   host.sh FOLDER erase                    frees the disk space of a host that will not boot again
#   host.sh FOLDER share COMMAND...         runs a command outside, with a host's share of the processor
set -euo pipefail
home=$1
name=${home##*/} cgroups=${home%/*}/cgroups

# The file is sparse, and the mount ends with the hub.
format() {
  truncate --size 30G "$home.img"
  mkfs.ext4 -q -m 0 -O ^has_journal -E nodiscard,lazy_itable_init=1 "$home.img"
  mkdir -p "$home"
  mount -o loop,noinit_itable,nobarrier "$home.img" "$home"
}

# Unmounting would free nothing, since the mount namespaces of later hosts keep the file system mounted.
erase() {
  rm -rf --one-file-system "${home:?}"/{disk,docker,work}
  fstrim "$home"
}

boot() {
  local status=0 link=host${2##*.}
  unshare --mount --net "$0" "$home" start "$@" "$link" || status=$?
  ip link delete "$link" 2>/dev/null || true
  xargs -I@ find "@/$name" -depth -type d -delete <"$cgroups" || true
  return "$status"
}

start() { # disk, address, logs, link
  local disk=$1
  echo $$ >"$home/pid"
  join_cgroups
  ip link add eth0 address "02:77:00:00:00:$(printf %02x "${2##*.}")" type veth peer name "$4" netns 1
  nsenter --net --target 1 ip link set "$4" master "$([[ $2 = 10.* ]] && echo bridge0 || echo bridge1)" up
  mkdir -p "$home"/{work,root,docker}
  mount -t tmpfs none /run
  mount -t overlay none -o "lowerdir=$disk,upperdir=$home/disk,workdir=$home/work" "$home/root"
  export SYSTEMD_NSPAWN_API_VFS_WRITABLE=network SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=0
  if [ -e /sys/fs/cgroup/cgroup.controllers ]; then SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1; fi
  # nspawn is the disk's own, with the disk's libraries. Docker's overlays can't lie on an overlay.
  # Docker and Nomad write to the cgroup v1 controllers, which nspawn mounts read-only.
  exec "$disk"/usr/lib/*-linux-gnu/ld-linux-*.so.? \
    --library-path "$(printf '%s\n' "$disk"/usr/lib/*-linux-gnu{/systemd,} | paste -sd :)" "$disk/usr/bin/systemd-nspawn" \
    --directory "$home/root" --machine "ip-${2//./-}" --quiet --register=no --keep-unit --console=read-only \
    --network-namespace-path=/proc/self/ns/net --resolv-conf=off --link-journal=no --timezone=off \
    --capability=CAP_NET_ADMIN,CAP_IPC_LOCK --system-call-filter='@keyring bpf' \
    --bind "$home/docker:/var/lib/docker" --bind "$3:/var/log/test" \
    sh -c 'findmnt -nlo TARGET -t cgroup | xargs -rn1 mount -o remount,bind,rw; mount --make-rshared /; exec /sbin/init'
}

join_cgroups() {
  local all group
  while read -r all; do
    for group in "$all" "$all/$name"; do
      mkdir -p "$group"
      if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
        sed -E 's/\w+/+&/g' "$group/../cgroup.controllers" >"$group/../cgroup.subtree_control"
      elif [ -e "$group/cpuset.cpus" ]; then
        cp "$group"/../cpuset.{cpus,mems} "$group"
      fi
    done
    # Otherwise all hosts together get as much processor time as one other process. More would starve a second cluster.
    if [ -e "$all/cpu.shares" ]; then echo 4096 >"$all/cpu.shares"; fi
    echo $$ >"$all/$name/cgroup.procs"
  done <"$cgroups"
}

share() { join_cgroups && exec "$@"; }

systemd_pid() { pgrep --parent "$(<"$home/pid")"; }

# A shell waits for the command, since nsenter stops itself whenever its child is stopped. A shutdown stops and continues all
# processes of the host, but can't continue nsenter, whose unreaped child would then keep the host from ending.
run() {
  exec nsenter --no-fork --all --root --wd --target "$(systemd_pid)" \
    env -i HOME=/root AWS_EC2_METADATA_DISABLED=true PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin \
    sh -c '"$@"; exit' sh "$@"
}

cut() { kill -KILL "$(systemd_pid)"; }

"${@:2}"
