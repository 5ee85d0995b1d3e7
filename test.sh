#!/usr/bin/env bash
# Runs the tests and sets up the servers that they need (see docs/internals/testing.md).
#
#   ./test.sh                          the library, and the adapters for PostgreSQL and RabbitMQ
#   ./test.sh -backends                the other databases and brokers, the simulation and the integration tests
#   ./test.sh -full                    both, and restarts, clusters, swarms, torture, upgrades,
#                                      the race detector, the timed tests and -current; it leaves out
#                                      the parts that have passed on this commit
#   ./test.sh -part brokers pulsar     these parts of the full tier
#   ./test.sh -parts                   lists the parts and their packages
#   ./test.sh -pulsar                  the part pulsar, and Pulsar's torture and upgrade tests
#   ./test.sh -current                 the adapters on MySQL and on current PostgreSQL,
#                                      RabbitMQ and Valkey, from conda-forge
#   ./test.sh -main ./storage/postgres these packages, with only PostgreSQL and RabbitMQ started
#   ./test.sh -run TestStop ./cap/...  other arguments go to go test
#
# The program in internal/testkit/cmd/testplan does the work.
set -euo pipefail
cd "$(dirname "$0")"

if ! command -v go >/dev/null; then
	echo "test.sh: the go command is missing." >&2
	echo "test.sh: Install Go $(awk '$1 == "go" {print $2}' go.mod) or newer from https://go.dev/dl and put its bin folder in PATH." >&2
	exit 1
fi
source .ci/go-env
CGO_ENABLED=0 go build -o bin/testplan ./internal/testkit/cmd/testplan
exec bin/testplan "$@"
