# The part of install.sh that only clients need.
# shellcheck shell=bash disable=SC2154

# Link-local, so it collides with no VPC and with none of Docker's networks.
DNS_ADDRESS=169.254.0.53

install_client() {
  # Outside AWS the machine's own address may depend on the MAC address of its owner's bridge.
  [ -n "${NODE_ID:-}" ] || keep_mac_addresses
  install_packages "${CLIENT_PACKAGES[@]}"
  install_program cni-plugins
  install -D --mode 755 "$files/prepare-client.sh" "$root/usr/local/sbin/drover-prepare-client"
  # It starts tasks as other users.
  install_agent nomad root "agent -config" "[Unit]
Wants=docker.service
After=consul.service docker.service
# Nomad stops every container when it loses its connection to Docker (hashicorp/nomad#24105).
# So it stops before Docker does, and starts again with it.
PartOf=docker.service

[Service]
ExecStartPre=-/usr/local/sbin/drover-prepare-client end_log_processes
ExecStartPre=-/usr/local/sbin/drover-prepare-client wait_for_consul

[Install]
WantedBy=docker.service"
  reserve_memory
  if [ -z "${NODE_ID:-}" ] || command -v unbound >/dev/null; then
    install_dns
    configure_docker "{\"live-restore\": true, \"dns\": [\"$DNS_ADDRESS\"]}"
  else
    echo "drover: containers here resolve no .consul names until you install unbound, and run drover node update" >&2
    configure_docker '{"live-restore": true}'
  fi
  watch_servers
  # Only EC2 lets Drover read the console, and a machine outside AWS may have images of its owner.
  if [ -z "${NODE_ID:-}" ]; then
    every_minute report-disk "Names the largest allocation while the disk is nearly full"
    every_minute remove-images "Removes unused container images while the disk is filling"
  fi
  start_docker
  prepare_reboots
  [ -n "${NODE_ID:-}" ] || prepare_copies
  build_pause_image
  build_probe_image
  mount_volumes
  if [ -e "$files/scaled-group" ]; then report_reservations; fi
}

# udev may change a new device's MAC address after the CNI plugin has recorded it. A restarted Nomad compares both, and
# fails the allocation.
keep_mac_addresses() {
  write /etc/systemd/network/90-drover.link <<EOF
[Match]
Driver=veth bridge

[Link]
MACAddressPolicy=none
EOF
}

# Nomad runs two log processes beside each container and counts neither, and a larger machine has more containers.
reserve_memory() {
  local megabytes=$(($(getconf _PHYS_PAGES) * $(getconf PAGE_SIZE) / 1048576))
  jq '([., 16384] | min) as $first | (256 + $first * 0.1 + (. - $first) * 0.04 | floor) as $memory
    | {client: {enabled: true, reserved: {memory: ([$memory, 512] | max)}}}' <<<"$megabytes" |
    write /etc/nomad.d/20-reserved.json
}

# The resolver of containers. Only names under .consul depend on Consul, and the machine itself depends on neither.
install_dns() {
  write /etc/unbound/drover.conf <<EOF
server:
  interface: $DNS_ADDRESS
  access-control: 0.0.0.0/0 allow
  chroot: ""
  # The AppArmor profile of Debian and Ubuntu would deny one.
  pidfile: ""
  # It only forwards, so that it answers as Consul and the VPC's resolver do.
  module-config: iterator
  do-not-query-localhost: no
  unblock-lan-zones: yes
  local-zone: test. nodefault
  local-zone: home.arpa. nodefault
  # If there is no new answer in time, it gives the last one (RFC 8767). It would not keep Consul's, whose TTL is 0.
  serve-expired: yes
  serve-expired-ttl: 86400
  # Less than the RFC's 1800: c-ares learns its timeout from fast answers, and may give its last attempt only 500 ms.
  serve-expired-client-timeout: 400
  serve-expired-reply-ttl: 1
  cache-min-ttl: 1
  # Unbound before 1.19.3 can't serve an SRV answer whose address records expired first. A prefetch renews them together.
  prefetch: yes
  # After an outage it would leave Consul alone for up to 15 minutes.
  infra-keep-probing: yes
  infra-cache-max-rtt: 3000
  infra-host-ttl: 5
forward-zone:
  name: consul.
  forward-addr: 127.0.0.2@8600
# The agent answers these by itself, also while watch-servers.sh blocks the other address.
forward-zone:
  name: addr.$AWS_REGION.consul.
  forward-addr: 127.0.0.1@8600
forward-zone:
  name: .
$(other_resolvers | sed 's/^/  forward-addr: /')
EOF
  write /etc/systemd/system/drover-dns.service <<EOF
[Unit]
Description=Resolves names for containers
Wants=network-online.target
After=network-online.target
Before=docker.service
StartLimitIntervalSec=0

[Service]
# It forks when it listens, so a resolver that does not start fails the installation.
Type=forking
ExecStartPre=ip address replace $DNS_ADDRESS/32 dev lo scope host
ExecStart=unbound -c /etc/unbound/drover.conf
Restart=always
RestartSec=1
OOMScoreAdjust=-1000

[Install]
WantedBy=multi-user.target
EOF
  systemctl enable --now drover-dns
}

# Outside AWS, the resolvers that the owner had given Docker keep answering for all other names.
other_resolvers() {
  local owners kept=/var/lib/drover/docker-dns
  if [ -n "${NODE_ID:-}" ] && [ -s "$root/etc/docker/daemon.json" ]; then
    owners=$(jq --raw-output --arg own "$DNS_ADDRESS" '.dns[]? | select(. != $own)' "$root/etc/docker/daemon.json")
    [ -z "$owners" ] || write "$kept" <<<"$owners"
  fi
  if [ -s "$root$kept" ]; then cat "$root$kept"; else awk '$1 == "nameserver" { print $2 }' "$root/etc/resolv.conf"; fi
}

watch_servers() {
  install -D --mode 755 "$files/watch-servers.sh" "$root/usr/local/sbin/drover-watch-servers"
  write /etc/systemd/system/drover-watch-servers.service <<EOF
[Unit]
Description=Carries this client through an outage of the servers, and through a partition

[Service]
# One process, since systemd would log each start.
ExecStart=sh -c 'while sleep 5; do /usr/local/sbin/drover-watch-servers${SERVERS:+ $SERVERS}; done'
SyslogIdentifier=drover-watch-servers
Restart=always
TimeoutStopSec=2

[Install]
WantedBy=multi-user.target
EOF
  systemctl enable --now drover-watch-servers
}

every_minute() { # script, description
  install -D --mode 755 "$files/$1.sh" "$root/usr/local/sbin/drover-$1"
  write "/etc/systemd/system/drover-$1.service" <<EOF
[Unit]
Description=$2

[Service]
ExecStart=sh -c 'while sleep 60; do /usr/local/sbin/drover-$1; done'
SyslogIdentifier=drover-$1
IOSchedulingClass=idle
Restart=always
TimeoutStopSec=2

[Install]
WantedBy=multi-user.target
EOF
  systemctl enable --now "drover-$1"
}

# All other settings are kept. An image of your own may override these, too.
configure_docker() { # settings
  local file=/etc/docker/daemon.json
  # Nomad sends no heartbeat while it waits for a Docker that hangs.
  write /etc/systemd/system/docker.service.d/drover.conf <<<$'[Service]\nTimeoutStopSec=5'
  [ -s "$root$file" ] || write "$file" <<<'{}'
  cp "$root$file" before.json
  jq --argjson own "$1" --arg site "${NODE_ID:-}" 'if $site == "" then $own + . else . + $own end' before.json >daemon.json
  if cmp --silent daemon.json before.json; then return; fi
  cat daemon.json >"$root$file"
  if [ -z "${NODE_ID:-}" ]; then
    systemctl try-restart docker
  elif systemctl is-active --quiet docker && ! restart_docker_live; then
    cat before.json >"$root$file"
    systemctl reset-failed docker
    systemctl start docker
    echo "drover: Docker does not accept $1, so $file is as it was: see journalctl --unit docker" >&2
    exit 1
  fi
}

# A machine outside AWS may run containers already. A reload turns live-restore on, and only then do they survive a restart.
restart_docker_live() {
  local until=$((SECONDS + 5))
  systemctl reload docker || return
  until [ "$(docker info --format '{{.LiveRestoreEnabled}}')" = true ]; do
    [ "$SECONDS" -lt "$until" ] || return 1
    sleep 1
  done
  systemctl restart docker
}

start_docker() {
  write /etc/docker/nomad-auth.json <"$files/docker-auth.json"
  # Nomad's bridge networks need iptables to see the traffic on a bridge.
  write /etc/modules-load.d/nomad.conf <<<br_netfilter
  modprobe br_netfilter
  systemctl enable --now docker
}

prepare_reboots() {
  local seconds=0
  [ ${#kept_volume_ids[@]} = 0 ] || seconds=$(jq --raw-output '.client.max_kill_timeout | rtrimstr("s")' "$files/nomad.json")
  write /etc/systemd/system/drover-containers.service <<EOF
[Unit]
Description=Stops Nomad's containers at a shutdown, and removes them after the boot
After=docker.service
Before=nomad.service

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=-/usr/local/sbin/drover-prepare-client remove_containers
ExecStop=/usr/local/sbin/drover-prepare-client stop_containers $seconds
TimeoutStartSec=60
TimeoutStopSec=$((seconds + 60))

[Install]
WantedBy=multi-user.target
EOF
  systemctl enable --now drover-containers
}

# The unit is for the instances that are launched from an image of this one.
prepare_copies() {
  write /etc/systemd/system/drover-identities.service <<EOF
[Unit]
Description=Removes the identities of Nomad and Consul from a disk that was copied from another instance
Wants=network-online.target
After=network-online.target
Before=consul.service nomad.service drover-join.service

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=-/usr/local/sbin/drover-prepare-client drop_copied_identities
StandardOutput=journal+console

[Install]
WantedBy=multi-user.target
EOF
  systemctl enable drover-identities
}

# A container that only sleeps holds the network of each allocation in bridge mode. Nomad would pull its image from
# the internet.
build_pause_image() {
  keep_image drover-pause "$(jq --raw-output .plugin.docker.config.infra_image "$files/nomad.json")"
}

# Drover tests a node with this image (core/contracts/probe.ts), and only if the node's meta says that it works here.
build_probe_image() {
  local image=localhost/drover-probe:1 server=/usr/bin/systemd-socket-activate
  if keep_image drover-probe $image $server /usr/bin/timeout &&
    docker run --rm --network none $image /usr/bin/timeout 30 $server --version >/dev/null; then
    write /etc/nomad.d/30-probe.json <<<'{"client": {"enabled": true, "meta": {"drover_probe": "1"}}}'
  else
    rm --force "$root/etc/nomad.d/30-probe.json"
    echo "the image of Drover's probe can't be built from $server, so this node has no probe" >&2
  fi
}

# Builds an image of the machine's own bash and sleep and of more programs, with their libraries.
keep_image() { # name of the container that keeps it, image, programs
  if ! docker image inspect "$2" &>/dev/null; then
    ldd /bin/bash /bin/sleep "${@:3}" | grep --only-matching '/[^ :]*' | cut --characters 2- | sort --unique |
      tar --create --dereference --directory / --files-from - |
      docker import --change 'CMD ["/bin/bash", "-c", "trap exit TERM INT; /bin/sleep infinity & wait"]' - "$2" >/dev/null
  fi
  # Only a running container keeps Nomad (gc.image_delay) and docker prune from removing an image.
  docker start "$1" &>/dev/null ||
    docker run --detach --name "$1" --restart always --network none "$2" >/dev/null
}

report_reservations() {
  install -D --mode 755 "$files/report-reserved.sh" "$root/usr/local/sbin/drover-report-reserved"
  install -D --mode 644 /dev/stdin "$root/etc/systemd/system/drover-report-reserved.service" <<EOF
[Unit]
Description=Reports how much of this node is reserved
After=nomad.service

[Service]
Environment=AWS_REGION=$AWS_REGION
ExecStart=/usr/local/sbin/drover-report-reserved $(<"$files/scaled-group")
# Target tracking needs a value in every minute.
Restart=always
RestartSec=50
RuntimeMaxSec=60

[Install]
WantedBy=nomad.service
EOF
  systemctl enable drover-report-reserved
}
