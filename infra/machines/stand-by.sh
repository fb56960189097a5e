#!/usr/bin/env bash
# Waits while another instance has this pool's kept volumes, and pulls the images of their jobs meanwhile. drover-join runs
# it after Consul's start and before Nomad's. It ends when Drover has written an introduction without `standby`.
#
#   drover-stand-by FILE    FILE has the introduction, and gets each newer one
set -euo pipefail

ROOT=${ROOT:-} # for tests
POLL_SECONDS=${POLL_SECONDS:-1}
# Registries count failed pulls, too.
RETRY_SECONDS=${RETRY_SECONDS:-15}

introduction=$1
work=$(dirname "$introduction")
read -r instance region path _ <"$ROOT/var/lib/drover/machine"

# Prints the report (IntroductionReport). An image's name is the text of a job's author, and is only ever an argument.
pull_images() {
  local image error pulled=() failed='{}'
  while read -r -u 3 image; do
    if docker image inspect -- "$image" &>/dev/null || error=$(docker --config "$work" pull --quiet -- "$image" 2>&1); then
      pulled+=("$image")
    else
      # Parameter Store refuses a value with double braces.
      failed=$(jq --null-input --arg image "$image" --arg error "${error//[\{\}]/}" '{failed: {$image, error: $error[-300:]}}')
    fi
  done 3< <(jq --raw-output '.standby.images[]?' "$introduction")
  jq --compact-output '. + {pulled: $ARGS.positional}' --args "${pulled[@]}" <<<"$failed"
}

# The first report precedes the pulls, so that a slow registry does not count as a failed boot.
keep_reporting() {
  local told='' report='{"pulled":[]}'
  while true; do
    if [ "$report" != "$told" ] && aws ssm put-parameter --region "$region" --overwrite --type String \
      --name "$path/$instance/report" --value "$report" >/dev/null; then
      told=$report
    else
      sleep "$RETRY_SECONDS"
    fi
    [ -z "$told" ] || report=$(pull_images)
  done
}

is_standby() { jq --exit-status .standby "$introduction" >/dev/null; }

is_standby || exit 0
echo "drover: $instance stands by until the pool's other instance has ended"
# The same logins as Nomad's. ECR's credential helper needs a home.
cp "$ROOT/etc/docker/nomad-auth.json" "$work/config.json"
export HOME=${HOME:-/root}
# In the background, since a pull that hangs must not delay the takeover. It must not inherit the lock of drover-join.
keep_reporting 9>&- &>/dev/null &
trap 'kill $! 2>/dev/null || true' EXIT
while is_standby; do
  sleep "$POLL_SECONDS"
  # The parameter expires during a long wait.
  if aws ssm get-parameter --region "$region" --with-decryption --name "$path/$instance/introduction" \
    --query Parameter.Value --output text >"$introduction.new" 2>/dev/null; then
    mv "$introduction.new" "$introduction"
  fi
done
