#!/usr/bin/env bash
# Keeps the certificate of this machine's agents current (docs/reference/machines.md#certificates). It runs as root.
#
#   drover-certificate        renews it if it is due, reloads agents that present another, and reports to Drover
#   drover-certificate --new  gets a new one now, and reloads the agents
set -euo pipefail
shopt -s inherit_errexit
umask 077

ROOT=${ROOT:-}
LOCAL_ADDRESS=${LOCAL_ADDRESS:-127.0.0.1}
PATIENCE_SECONDS=${PATIENCE_SECONDS:-300}
PAUSE_SECONDS=${PAUSE_SECONDS:-3}
# Half of the lifetime. Drover raises the alarm five days later.
RENEW_SECONDS=$((15 * 86400))
declare -A PORTS=([consul]=8501 [nomad]=4646 [vault]=8200)

say() { echo "drover: $*"; }
fail() {
  say "$*" >&2
  exit 1
}

get() { # folder
  aws ssm get-parameter --region "$region" --name "$path/$1/$instance" --query Parameter.Value --output text
}

# The account may write only a few parameters a second, so nothing is written twice.
tell_drover() { # JSON
  [ "$(get certificate-requests)" = "$1" ] ||
    aws ssm put-parameter --region "$region" --name "$path/certificate-requests/$instance" \
      --overwrite --type String --value "$1" >/dev/null
}

# Key and certificate are in one file, so that an agent never reads one without the other.
file_of() { echo "$ROOT/etc/$1.d/tls/agent.pem"; }
installed() { openssl x509 -in "$(file_of "$1")" 2>/dev/null; }

# Fails if the agent does not answer.
presented() { # agent
  { timeout 10 openssl s_client -no-CAfile -connect "$LOCAL_ADDRESS:${PORTS[$1]}" </dev/null || true; } 2>/dev/null |
    openssl x509 2>/dev/null
}

# When the first certificate expires that an agent presents, or would present if it ran.
in_use() {
  local agent certificate
  for agent in $agents; do
    certificate=$(presented "$agent" || installed "$agent") || continue
    date --utc +%FT%TZ --date "$(openssl x509 -noout -enddate <<<"$certificate" | cut -d= -f2)"
  done | jq --compact-output --raw-input --null-input '[inputs] | if any then {inUseUntil: min} else {} end'
}

is_due() {
  local agent
  for agent in $agents; do
    openssl x509 -in "$(file_of "$agent")" -noout -checkend "$RENEW_SECONDS" &>/dev/null || return 0
  done
  return 1
}

# Fails until the parameter has a valid certificate for the new key.
fetch_certificate() { # public key
  get certificates >"$work/answer" || return
  # openssl keeps only the first certificate of each.
  jq --raw-output .certificate "$work/answer" | openssl x509 >"$work/certificate" || return
  jq --raw-output .ca "$work/answer" | openssl x509 >"$work/ca.pem" || return
  if [ "$(openssl x509 -in "$work/certificate" -noout -pubkey)" != "$1" ]; then
    echo "the certificate in the parameter is for an earlier key" >&2
    return 1
  fi
  check_ca && openssl verify -check_ss_sig -CAfile "$work/ca.pem" "$work/certificate" >&2
}

# Whoever may write parameters could put their own CA into the answer. They can't change the key in KMS.
check_ca() {
  local alias key
  alias=alias/$(basename "$(dirname "$path")")-ca
  key=$(aws kms get-public-key --region "$region" --key-id "$alias" --query PublicKey --output text) || return
  if [ "$(openssl x509 -in "$work/ca.pem" -noout -pubkey | grep -v ^- | tr -d '\n')" != "$key" ]; then
    echo "the CA in the parameter is not that of $alias" >&2
    return 1
  fi
}

renew() {
  local key request agent until=$((SECONDS + PATIENCE_SECONDS))
  openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out "$work/key"
  key=$(openssl pkey -in "$work/key" -pubout)
  request=$(in_use | jq --compact-output --arg key "$key" '.publicKey = $key')
  until { tell_drover "$request" && fetch_certificate "$key"; } 2>"$work/why"; do
    [ "$SECONDS" -lt "$until" ] ||
      fail "no certificate has arrived; see the log of the function issue-certificates: $(tr '\n' ' ' <"$work/why")"
    sleep "$PAUSE_SECONDS"
  done
  # Nomad does not start unless the certificate comes first.
  cat "$work/certificate" "$work/key" >"$work/agent.pem"
  for agent in $agents; do
    place "$ROOT/etc/$agent.d" ca.pem 644
    place "$ROOT/etc/$agent.d" agent.pem 640
  done
  say "$instance has a new certificate"
}

place() { # agent's folder, file, mode
  install -D --mode "$3" --group "$(stat --format %g "$1")" "$work/$2" "$1/tls/$2.new"
  sync "$1/tls/$2.new"
  mv "$1/tls/$2.new" "$1/tls/$2"
}

# An agent that does not answer is left for the next run: a SIGHUP ends Nomad while it starts (hashicorp/nomad#3885).
reload() { # agent
  local certificate try
  certificate=$(presented "$1") || return 0
  [ "$certificate" != "$(installed "$1")" ] || return 0
  systemctl reload "$1"
  for ((try = 0; try < 10; try++)); do
    sleep "$PAUSE_SECONDS"
    if [ "$(presented "$1")" = "$(installed "$1")" ]; then
      say "$1 presents the new certificate"
      return 0
    fi
  done
  say "$1 was reloaded and does not present the new certificate: see journalctl --unit $1" >&2
  return 1
}

case ${1:-} in '' | --new) ;; *) fail "usage: drover-certificate [--new]" ;; esac
# drover-join has written it.
read -r instance region path agents <"$ROOT/var/lib/drover/machine"

mkdir --parents "$ROOT/run/drover"
exec 8>"$ROOT/run/drover/certificate.lock"
flock 8
work=$(mktemp --directory "$ROOT/run/drover/work.XXXXXX")
trap 'rm --recursive --force "$work"' EXIT

if [ "${1:-}" = --new ] || is_due; then renew; fi
status=0
for agent in $agents; do reload "$agent" || status=1; done
[ "${1:-}" = --new ] || tell_drover "$(in_use)"
exit "$status"
