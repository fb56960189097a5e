#!/bin/sh
# The entry point of the image that stands in for the official one of PostgreSQL. Without arguments it runs the server.
set -eu
export PATH="/usr/lib/postgresql/15/bin:$PATH"
[ $# = 0 ] || exec "$@"
DB_PASSWORD=$POSTGRES_PASSWORD exec database.sh
