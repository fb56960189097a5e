# Makes this machine a node of the cluster (docs/tasks/sites.md). Run it as root. If it fails, you can run it again.
# `drover node add` sets the variables in capitals above this text.
# shellcheck shell=bash
set -euo pipefail
export AWS_REGION AWS_DEFAULT_REGION=$AWS_REGION
root=${DESTDIR:-} # for tests
registration=$root/var/lib/amazon/ssm/registration
marker=$root/var/lib/drover/activation

say() { echo "drover: $*"; }
fail() {
  say "$*" >&2
  exit 1
}
write() { install -D --mode 644 /dev/stdin "$root$1"; }

check_machine() {
  local program missing=
  [ "$(id -u)" = 0 ] || fail "run this script as root"
  for program in aws curl flock gpg ip jq openssl python3 systemctl $PROGRAMS; do
    command -v "$program" >/dev/null || missing+=" $program"
  done
  [ -z "$missing" ] || fail "install these programs first:$missing"
  [ -n "$(ip -oneline -4 address show to "$CIDR")" ] ||
    fail "this machine has no address in $CIDR, the network of its site"
}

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

# The agent of Systems Manager writes root's AWS credentials some seconds after it has registered.
download_files() {
  local until=$((SECONDS + 120))
  until aws s3 cp --only-show-errors "$FILES" files.zip 2>why; do
    [ "$SECONDS" -lt "$until" ] || fail "can't download $FILES: $(<why)"
    sleep 3
  done
  python3 -m zipfile --extract files.zip .
}

# The servers' name is in a private zone that only the VPC can resolve, so a timer keeps it in /etc/hosts.
follow_servers() {
  install -D --mode 755 find-servers.sh "$root/usr/local/sbin/drover-find-servers"
  write /etc/systemd/system/drover-find-servers.service <<EOF
[Unit]
Description=Writes the addresses of the cluster's servers to /etc/hosts

[Service]
Type=oneshot
Environment=AWS_DEFAULT_REGION=$AWS_REGION
ExecStart=/usr/local/sbin/drover-find-servers $DEPLOYMENT $SERVERS
TimeoutStartSec=50
EOF
  write /etc/systemd/system/drover-find-servers.timer <<EOF
[Timer]
OnCalendar=minutely

[Install]
WantedBy=timers.target
EOF
  systemctl daemon-reload
  systemctl enable --now drover-find-servers.timer
  bash find-servers.sh "$DEPLOYMENT" "$SERVERS"
  # This only tests the route: nothing is sent, and the CA arrives later.
  curl --silent --insecure --max-time 10 --output /dev/null "https://$SERVERS:4646/v1/status/leader" ||
    fail "$SERVERS does not answer on port 4646: check the tunnel and the routes in both directions"
}

# All in one function, so that no command reads the rest of this script when it comes through a pipe.
main() {
  check_machine
  folder=$(mktemp --directory --tmpdir=/var/tmp)
  trap 'rm --recursive --force "$folder"' EXIT
  cd "$folder"
  register
  node=$(jq --raw-output --exit-status .ManagedInstanceID "$registration")
  download_files
  write /etc/nomad.d/50-site.json <nomad-site.json
  write /etc/consul.d/50-site.json <consul-site.json
  write /etc/systemd/system/drover-join.service.d/site.conf <<EOF
[Service]
Environment=NODE_ID=$node AWS_REGION=$AWS_REGION
EOF
  if [ -n "$SOFTWARE" ]; then
    follow_servers
    NODE_ID=$node bash install.sh "$SOFTWARE" "$PARAMETER_PATH"
  else
    systemctl daemon-reload
    systemctl enable drover-join
    systemctl restart drover-join
  fi
  say "this machine is $node. It joins within a few minutes: drover history $node --follow"
}
main </dev/null
