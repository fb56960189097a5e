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
  [ "$count" = 0 ] || every_minute watch-kept-volumes "Checks the kept volumes, and grows their file systems"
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

# A volume is larger than its file system after an edit of `gigabytes`, or a restore from a smaller one.
grow_file_system() { # device, path, type
  case $3 in
    xfs) xfs_growfs "$2" ;;
    ext[34]) resize2fs "$1" ;;
  esac >/dev/null
}

# The pool's former instance may still have the volume, so drover-join mounts it, just before it starts Nomad.
prepare_kept_volume() { # volume id, device name for EC2, path
  install -D --mode 755 "$files/stand-by.sh" "$root/usr/local/sbin/drover-stand-by"
  install -D --mode 755 "$files/mount-kept-volumes.sh" "$root/usr/local/sbin/drover-mount-kept-volumes"
  write /usr/local/share/drover/mount-volumes.sh <"$files/mount-volumes.sh"
  write "/etc/drover/kept-volumes/$1" <<<"$2 $3"
  # Whoever starts Nomad, no job may get an empty directory. RequiresMountsFor does nothing without a generated mount unit.
  write "/etc/systemd/system/nomad.service.d/$1.conf" <<EOF
[Unit]
RequiresMountsFor=$3
AssertPathIsMountPoint=$3
EOF
}
