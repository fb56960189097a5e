# Makes this machine a node of the cluster (docs/tasks/sites.md). Run it as root. If it fails, you can run it again.
# It follows site-machine.sh.
# shellcheck shell=bash disable=SC2154
marker=$root/var/lib/drover/activation

register() {
  local system=linux architecture=amd64
  if [ -e "$marker" ]; then
    [ "$(<"$marker")" != "$ACTIVATION_ID" ] || return 0
    ! systemctl is-active --quiet nomad || fail "this machine is a node already: use drover node remove first"
    # It joins as a new node. Host volumes are kept.
    rm --recursive --force "$root/opt/nomad/data/client" "$root/opt/consul/"{node-id,serf,acl-tokens.json}
  elif [ -e "$registration" ]; then
    fail "this machine is registered with Systems Manager for another purpose, and can have only one registration"
  fi
  say "registering with Systems Manager"
  if command -v dpkg >/dev/null; then system=debian; fi
  if [ "$(uname -m)" = aarch64 ]; then architecture=arm64; fi
  curl --silent --show-error --fail --retry 3 --output ssm-setup-cli \
    "$SSM_DOWNLOADS/latest/${system}_$architecture/ssm-setup-cli"
  chmod +x ssm-setup-cli
  ./ssm-setup-cli -register -override -region "$AWS_REGION" \
    -activation-id "$ACTIVATION_ID" -activation-code "$ACTIVATION_CODE"
  write /var/lib/drover/activation <<<"$ACTIVATION_ID"
}

# All in one function, so that no command reads the rest of this script when it comes through a pipe.
main() {
  local unit
  check_machine
  enter_folder
  register
  download_files
  set_up
  if ! systemctl is-active --quiet nomad; then for unit in "${UNITS[@]}"; do note_files_of "$unit"; done; fi
  if [ -z "$SOFTWARE" ]; then
    systemctl enable drover-join
    systemctl restart drover-join
  fi
  say "this machine is $node. It joins within a few minutes: drover history $node --follow"
}
main </dev/null
