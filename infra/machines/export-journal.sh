#!/usr/bin/env bash
# Copies a part of the journal, from the boot on, into files that the CloudWatch agent follows. Only its newest versions
# read the journal themselves.
#
#   export-journal.sh agents   what the agents, Docker and Drover's scripts log
#   export-journal.sh audit    Vault's audit log, which is the JSON in its output
set -euo pipefail

follow() { journalctl --boot --follow --lines all --all --quiet "$@"; }

agents() {
  follow --output short-iso --no-hostname --unit={consul,nomad,vault,docker,drover-{install,join,certificate,dns,watch-servers,remove-images}} |
    grep --text --line-buffered --invert-match '^[^ ]* vault\[[0-9]*\]: {'
}

audit() { follow --output cat --unit vault | grep --text --line-buffered '^{'; }

cd "$LOGS_DIRECTORY"
# Files are never truncated, which would lose lines. Each new one leaves the four before it.
"$1" | split --lines 20000 --suffix-length 6 - "$1-$(date +%s)-" \
  --filter "printf '%s\n' $1-* | head --lines -4 | xargs rm --force; cat >\$FILE"
