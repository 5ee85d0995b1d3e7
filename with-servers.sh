#!/usr/bin/env bash
# Runs a command, such as a benchmark or a torture run, with the addresses of servers
# in its environment. It finds or installs the servers as test.sh does, but starts them
# with production durability, and stops them afterwards. See docs/internals/testing.md.
#
#   ./with-servers.sh go -C bench run . compare
#   ./with-servers.sh integration/torture/run.sh
set -euo pipefail
root=$(cd "$(dirname "$0")" && pwd)

if (($# == 0)); then
	echo "usage: $0 COMMAND [ARGUMENT...]" >&2
	exit 2
fi
export GOCAP_OWN_SERVICES=${GOCAP_OWN_SERVICES:-1} # the settings of a running server are unknown
export TMPDIR=${TMPDIR:-/var/tmp}                  # /tmp is often in memory, where fsync costs nothing
go -C "$root" build -o bin/services ./internal/testkit/cmd/services
exec "$root/bin/services" -durable "$@"
