# What add-node.sh and update-node.sh share. `drover node` sets the variables in capitals above this text, and adds one of them.
# shellcheck shell=bash
set -euo pipefail
export AWS_REGION AWS_DEFAULT_REGION=$AWS_REGION
root=${DESTDIR:-} # for tests
registration=$root/var/lib/amazon/ssm/registration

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

enter_folder() {
  folder=$(mktemp --directory --tmpdir=/var/tmp)
  trap 'rm --recursive --force "$folder"' EXIT
  cd "$folder"
}

# Installs the programs and files that were downloaded. It restarts no agent.
set_up() {
  node=$(jq --raw-output --exit-status .ManagedInstanceID "$registration")
  write /etc/nomad.d/50-site.json <nomad-site.json
  write /etc/consul.d/50-site.json <consul-site.json
  write /etc/systemd/system/drover-join.service.d/site.conf <<EOF
[Service]
Environment=NODE_ID=$node AWS_REGION=$AWS_REGION
EOF
  if [ -n "$SOFTWARE" ]; then
    follow_servers
    NODE_ID=$node SERVERS=$SERVERS bash install.sh "$SOFTWARE" "$PARAMETER_PATH"
  fi
  systemctl daemon-reload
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
TimeoutStopSec=2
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
  reaches_servers || fail "$SERVERS does not answer on port 4646: check the tunnel and the routes in both directions"
}

# This only tests the route: nothing is sent, and a new machine has no CA yet.
reaches_servers() { curl --silent --insecure --max-time 10 --output /dev/null "https://$SERVERS:4646/v1/status/leader"; }

# The units that read their files only when they start, in the order of their restarts.
UNITS=(drover-dns drover-watch-servers consul nomad)

digest_of() { # unit
  local files=("/etc/systemd/system/$1.service" "/usr/local/share/drover/$1.sha256" "/etc/$1.d/"{10-cluster,20-reserved,50-site}.json)
  [ "$1" != drover-dns ] || files+=(/etc/unbound/drover.conf)
  { cat "${files[@]/#/$root}" 2>/dev/null || true; } | sha256sum
}

# Notes the files that a unit runs with, so that an update restarts only what has changed, also after an interruption.
note_files_of() { digest_of "$1" | write "/var/lib/drover/runs-with/$1"; } # unit
