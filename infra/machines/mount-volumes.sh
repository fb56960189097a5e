# The part of install.sh that mounts a pool's volumes. Nomad is enabled only after it has succeeded.
# shellcheck shell=bash disable=SC2154

mount_volumes() {
  local device path kept count=0
  while read -r -u 3 device path kept; do
    if [ -n "$kept" ]; then
      prepare_kept_volume "${kept_volume_ids[count++]}" "$device" "$path"
    else
      mount_instance_volume "$device" "$path"
    fi
  done 3<"$files/volumes"
}

mount_instance_volume() { # device, path
  # Without -f, mkfs.xfs refuses a disk that has a file system.
  blkid "$1" >/dev/null || mkfs.xfs -q "$1"
  add_to_fstab "$1" "$2" xfs noatime,nodev,nosuid
  mountpoint --quiet "$2" || mount "$2"
  # Tasks run as any user.
  chmod 1777 "$root$2"
}

# The last field keeps the boot from checking or repairing the file system.
add_to_fstab() { # device, path, type, options
  mkdir -p "$root$2"
  grep --quiet --no-messages --fixed-strings " $2 " "$root/etc/fstab" || echo "$* 0 0" >>"$root/etc/fstab"
}

# The pool's former instance may still have the volume, so drover-join mounts it, just before it starts Nomad.
prepare_kept_volume() { # volume id, device name for EC2, path
  install -D --mode 755 "$files/stand-by.sh" "$root/usr/local/sbin/drover-stand-by"
  install -D --mode 755 "$files/mount-kept-volumes.sh" "$root/usr/local/sbin/drover-mount-kept-volumes"
  write /usr/local/share/drover/mount-volumes.sh <"$files/mount-volumes.sh"
  write "/etc/drover/kept-volumes/$1" <<<"$2 $3"
  # Whoever starts Nomad, no job may get an empty directory. RequiresMountsFor does nothing until fstab has the volume.
  write "/etc/systemd/system/nomad.service.d/$1.conf" <<EOF
[Unit]
RequiresMountsFor=$3
AssertPathIsMountPoint=$3
EOF
}
