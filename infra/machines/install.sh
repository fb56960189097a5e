#!/usr/bin/env bash
# Installs what a machine of the cluster runs, and starts what waits for Drover's introduction. It runs as root on
# Amazon Linux 2023, at the first boot or when an image is made, and can be run again.
#
#   install.sh BUCKET                                  for an image: all programs, and no configuration
#   install.sh BUCKET PARAMETER_PATH [VOLUME_ID...]    for an instance: the programs that its image lacks, and its configuration
#
# Beside it are software.sha256, the scripts and units that it installs, and for an instance:
#   consul.json, nomad.json, vault.json   the configuration of each agent that it runs
#   docker-auth.json                      how a client logs in to ECR
#   cloudwatch-agent.json                 where its logs go
#   volumes                               a line "DEVICE PATH" for each disk to mount, and "DEVICE PATH kept" for each VOLUME_ID
#   scaled-group                          the name of its group, if that scales by reservations
#   setup, setup-seconds                  the owner's setup script, and its timeout
set -Eeuo pipefail
# The output goes to the console, where Drover looks for lines that begin like this.
trap 'echo "drover: the installation failed in ${FUNCNAME[0]:-install.sh}: ${BASH_COMMAND:0:200}" >&2' ERR

CLIENT_PACKAGES=(docker amazon-ecr-credential-helper unbound xfsprogs e2fsprogs)

bucket=$1
parameter_path=${2:-}
kept_volume_ids=("${@:3}")
root=${DESTDIR:-} # for tests
files=$(cd "$(dirname "$0")" && pwd)
folder=$(mktemp --directory --tmpdir=/var/tmp) # /tmp is in memory
trap 'rm -rf "$folder"' EXIT
cd "$folder"

case $(uname -m) in
  aarch64) architecture=arm64 ;;
  *) architecture=amd64 ;;
esac

write() { install -D --mode 644 /dev/stdin "$root$1"; }

install_packages() { # names
  # Outside AWS the owner of the machine installs them, and site-machine.sh has checked that.
  [ -z "${NODE_ID:-}" ] || return 0
  rpm --query --quiet "$@" || dnf install --assumeyes --quiet "$@"
}

# Installs the pinned version of a program, unless the machine has it. Ends the script if the checksum is wrong.
install_program() { # name
  local line archive installed=$root/usr/local/share/drover/$1.sha256
  line=$(grep -E "  $1[-_].*linux[-_]$architecture" "$files/software.sha256")
  if grep --quiet --no-messages --fixed-strings "$line" "$installed"; then return; fi
  archive=${line##* }
  echo "installing $archive"
  aws s3 cp --only-show-errors "s3://$bucket/$archive" "$archive"
  sha256sum --check --strict --quiet <<<"$line"
  if [ "$1" = cni-plugins ]; then
    mkdir -p "$root/opt/cni/bin"
    tar --extract --gzip --no-same-owner --file "$archive" --directory "$root/opt/cni/bin"
  else
    python3 -m zipfile --extract "$archive" .
    install -D --mode 755 "$1" "$root/usr/local/bin/$1"
  fi
  install -D --mode 644 /dev/stdin "$installed" <<<"$line"
}

install_agent() { # name, user, arguments, more for its unit
  install_program "$1"
  id "$2" >/dev/null 2>&1 || useradd --system --user-group --shell /usr/sbin/nologin "$2"
  # An agent writes its data, and only reads its configuration.
  install --directory --mode 750 --owner "$2" "$root/opt/$1" "$root/opt/$1/data"
  install --directory --mode 750 --owner root --group "$2" "$root/etc/$1.d"
  install --mode 640 --group "$2" "$files/$1.json" "$root/etc/$1.d/10-cluster.json"
  install -D --mode 644 /dev/stdin "$root/etc/systemd/system/$1.service" <<EOF
[Unit]
Description=$1
Wants=network-online.target
After=network-online.target
StartLimitIntervalSec=0

[Service]
Type=exec
User=$2
EnvironmentFile=-/etc/$1.d/own.env
ExecStart=/usr/local/bin/$1 $3 /etc/$1.d
ExecReload=/bin/kill --signal HUP \$MAINPID
ExecStopPost=-+/usr/local/sbin/drover-report-exit $1
# Tasks go on while Nomad restarts.
KillMode=process
Restart=on-failure
# A reload ends Nomad while it starts, and systemd would take that for a clean exit.
RestartForceExitStatus=SIGHUP
RestartSec=2
LimitNOFILE=65536
TasksMax=infinity
# A core dump would have tokens and keys.
LimitCORE=0
# Tasks do not inherit this.
OOMScoreAdjust=$([ "$1" = nomad ] && echo -1000 || echo -500)

[Install]
WantedBy=multi-user.target

${4:-}
EOF
}

# drover-join enables the timer. The random delay keeps servers from reloading at the same moment.
install_renewal() {
  install -D --mode 755 "$files/certificate.sh" "$root/usr/local/sbin/drover-certificate"
  install -D --mode 644 /dev/stdin "$root/etc/systemd/system/drover-certificate.service" <<EOF
[Unit]
Description=Renews the certificate of the agents when it is due

[Service]
Type=oneshot
ExecStart=/usr/local/sbin/drover-certificate
TimeoutStartSec=20min
EOF
  install -D --mode 644 /dev/stdin "$root/etc/systemd/system/drover-certificate.timer" <<EOF
[Timer]
OnActiveSec=1min
OnUnitInactiveSec=1h
RandomizedDelaySec=10min

[Install]
WantedBy=timers.target
EOF
}

install_server() {
  install_agent nomad nomad "agent -config" "[Unit]
After=consul.service"
  install_agent vault vault "server -config" "[Service]
ProtectSystem=full
ProtectHome=read-only
PrivateTmp=yes
PrivateDevices=yes
NoNewPrivileges=yes
# Its output is the audit log, of which the journal must drop nothing.
LogRateLimitIntervalSec=1s
LogRateLimitBurst=1000000"
}

# A machine whose logs stay on it is still of use, so the CloudWatch agent may fail.
ship_logs() {
  install -D --mode 755 "$files/export-journal.sh" "$root/usr/local/sbin/drover-export-journal"
  write /etc/systemd/system/drover-export-journal@.service <<EOF
[Unit]
Description=Writes the log "%i" to files for the CloudWatch agent
# So it stops after them.
Before=consul.service nomad.service vault.service docker.service

[Service]
ExecStart=/usr/local/sbin/drover-export-journal %i
LogsDirectory=drover
LogsDirectoryMode=0700
Restart=always
RestartSec=60
TimeoutStopSec=2

[Install]
WantedBy=multi-user.target
EOF
  systemctl enable --now drover-export-journal@agents
  if [ -e "$files/vault.json" ]; then systemctl enable --now drover-export-journal@audit; fi
  write /etc/drover/cloudwatch-agent.json <"$files/cloudwatch-agent.json"
  install_packages amazon-cloudwatch-agent
  # Appending keeps what an image of your own collects.
  "$root/opt/aws/amazon-cloudwatch-agent/bin/amazon-cloudwatch-agent-ctl" \
    -a append-config -m ec2 -c file:/etc/drover/cloudwatch-agent.json -s >said 2>&1 ||
    echo "drover: the CloudWatch agent does not start, so the logs stay on this machine: $(tail --lines 3 said)" >&2
}

# The output of the owner's script may hold secrets, and both the console and this unit's journal leave the machine.
# core/contracts/util/boot-log.ts reads the line with the result.
run_setup() {
  local log=$root/var/log/drover-setup.log script=$root/usr/local/sbin/drover-setup seconds began=$SECONDS status=0 how words
  seconds=$(<"$files/setup-seconds")
  install -D --mode 700 "$files/setup" "$script"
  install -D --mode 600 /dev/null "$log"
  HOME=/root timeout --kill-after 10 "$seconds" "$script" </dev/null &>>"$log" || status=$?
  if ((status == 0)); then
    echo "drover: the setup script has succeeded"
    return
  fi
  how="exit status $status"
  if (((status == 124 || status == 137) && SECONDS - began >= seconds)); then how="a timeout after $seconds s"; fi
  words=$(LC_ALL=C sed --quiet 's/[[:cntrl:]]/ /g; s/^drover: *//p' "$log" | tail --lines 3 | cut --bytes -200)
  echo "drover: the setup script failed with $how${words:+: ${words//$'\n'/; }}" >&2
  exit 1
}

validate() { # agent, command
  # Consul compares its connection limit with the limit on open files, which is higher in its unit than in this script.
  (ulimit -S -n hard && "${@:2}" "$root/etc/$1.d") >said 2>&1 && return
  echo "drover: $1 refuses its configuration: $(tr --squeeze-repeats '\n\t' ' ' <said)" >&2
  exit 1
}

# Vault has no command that only validates. As a user who can't open the storage, diagnose ends there. Output in
# another form proves nothing, and must not stop the installation.
parse_vault() { # folder
  { runuser --user nobody --group vault -- "$root/usr/local/bin/vault" operator diagnose -format=json -config "$1" || true; } |
    jq --raw-input --slurp \
      '[fromjson? | .children[]? | objects | select(.name == "Parse Configuration" and .status == "fail")][] | .message | halt_error'
}

# Without dmidecode, Nomad finds 0 MHz on Graviton and places no job there (hashicorp/nomad#23811).
install_packages jq openssl dmidecode
if [ -z "$parameter_path" ]; then
  install_packages "${CLIENT_PACKAGES[@]}" amazon-cloudwatch-agent
  for program in consul nomad vault cni-plugins; do install_program "$program"; done
  exit
fi

# First, so that the log of a failed installation is shipped, too.
if [ -e "$files/cloudwatch-agent.json" ]; then ship_logs; fi
install -D --mode 755 "$files/report-exit.sh" "$root/usr/local/sbin/drover-report-exit"
install_agent consul consul "agent -config-dir"
if [ -e "$files/vault.json" ]; then
  install_server
  validate vault parse_vault
else
  # shellcheck source=infra/machines/install-client.sh
  source "$files/install-client.sh"
  # shellcheck source=infra/machines/mount-volumes.sh
  source "$files/mount-volumes.sh"
  install_client
fi
if [ -e "$files/setup" ]; then run_setup; fi
validate consul "$root/usr/local/bin/consul" validate
validate nomad "$root/usr/local/bin/nomad" config validate

install_renewal
install -D --mode 755 "$files/user-data.sh" "$root/usr/local/sbin/drover-join"
install -D --mode 644 "$files/drover-join.service" "$root/etc/systemd/system/drover-join.service"
install -D --mode 644 /dev/stdin "$root/etc/systemd/system/drover-join.service.d/cluster.conf" <<EOF
[Service]
Environment=PARAMETER_PATH=$parameter_path
EOF
systemctl daemon-reload
systemctl enable --now drover-join
