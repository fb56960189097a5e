#!/bin/sh
# Runs PostgreSQL on the volume /data, and creates the database at the first start.
set -eu
export PATH="/usr/lib/postgresql/15/bin:$PATH" PGDATA=/data/postgres
as_postgres="setpriv --reuid postgres --regid postgres --clear-groups"
chown postgres /data
if [ ! -e $PGDATA/PG_VERSION ]; then
  echo "$DB_PASSWORD" >/tmp/password
  $as_postgres initdb --no-sync --no-locale --pwfile /tmp/password
  echo "host all postgres all scram-sha-256" >>$PGDATA/pg_hba.conf
fi
exec $as_postgres postgres -c listen_addresses='*' -c unix_socket_directories=/tmp -c jit=off
