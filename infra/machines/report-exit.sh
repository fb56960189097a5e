#!/usr/bin/env bash
# Writes the last words of an agent that has failed to the console, which Drover reads when an instance does not come up.
# systemd runs it after the agent has ended, and sets the variables.
#
#   report-exit.sh AGENT
set -euo pipefail

[ "$SERVICE_RESULT" != success ] || exit 0
# Nomad and Consul end with 1 when systemd stops them. After a crash the unit has no job.
if [ "$SERVICE_RESULT" = exit-code ] && systemctl list-jobs --no-legend "$1.service" | grep -qwE 'stop|restart'; then exit 0; fi
journalctl --sync
# By its name, since the journal can't tell the unit of a process that has ended at once. JSON is Vault's audit log.
words=$(journalctl --boot --identifier "$1" --lines 50 --output cat |
  awk 'NF && !/^[{]|\[INFO\]/ && !seen[$0]++' | tail --lines 3 | tr '\n' ' ')
echo "drover: $1 has ended ($SERVICE_RESULT ${EXIT_STATUS:-}): $words" >/dev/console
