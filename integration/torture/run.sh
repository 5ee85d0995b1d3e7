#!/usr/bin/env bash
# Runs torture repeatedly: runs of a few minutes, each with 100 kills and its own seed.
#
#   ./with-servers.sh integration/torture/run.sh      # each pair once
#   ./with-servers.sh integration/torture/run.sh 60   # the pairs in turn, for 60 minutes
#   PAIR=mariadb+rabbitmq ROUNDS=3 ./with-servers.sh integration/torture/run.sh
#
# A run that finds a violation keeps its logs, in a folder that it names. Its seed
# repeats the plan; see docs/internals/fault-testing.md.
set -uo pipefail
export GOCAP_FULL=1 CI=1 # without CI, a run that lacks its server is skipped and passes
cd "$(dirname "$0")" || exit 1
if [[ $# -gt 1 || ! ${1:-0}${ROUNDS:-1} =~ ^[0-9]+$ ]]; then
	echo "usage: [PAIR=STORAGE+TRANSPORT] [ROUNDS=N] $0 [MINUTES]" >&2
	exit 2
fi
read -ra pairs <<<"${PAIR:-postgres+rabbitmq sqlite+memqueue mariadb+rabbitmq postgres+sqlqueue postgres+kafka postgres+nats postgres+redis postgres+pulsar postgres+rocketmq mongodb+rabbitmq pgx+rabbitmq}"
work=$(mktemp -d) || exit 1
trap 'rm -rf "$work/torture.test"; rmdir "$work" 2>/dev/null' EXIT
tags=''
[[ ${pairs[*]} == *+pulsar* ]] && tags=pulsar
go test -tags="$tags" -c -o "$work/torture.test" . || exit 1

bad=0
# one PAIR KILLS FAULTS: a run. One of five restarts servers of its own.
one() {
	local restarts=0 full=0 elections=0 slow=$(($2 / 10))
	((RANDOM % 5 == 0)) && restarts=3
	if [[ $1 == sqlite+* ]]; then
		restarts=0 slow=0 full=$(($2 / 15))
	fi
	[[ $1 == mongodb+* ]] && elections=$(($2 / 25)) slow=0
	mkdir -p "$work/logs"
	if GOCAP_TORTURE_PAIR=$1 GOCAP_TORTURE_KILLS=$2 GOCAP_TORTURE_FAULTS=$3 GOCAP_TORTURE_FREEZES=$(($2 / 10)) \
		GOCAP_TORTURE_ROLLS=$(($2 / 15)) GOCAP_TORTURE_RESTARTS=$restarts GOCAP_TORTURE_FULL=$full \
		GOCAP_TORTURE_ELECTIONS=$elections GOCAP_TORTURE_SLOW=$slow GOCAP_TORTURE_DIR=$work/logs \
		"$work/torture.test" -test.run 'TestTorture/' -test.v -test.timeout 30m >"$work/run.log" 2>&1; then
		grep -hE 'GOCAP_TORTURE_SEED|kills,' "$work/run.log"
		rm -rf "$work/logs" "$work/run.log"
		return
	fi
	bad=$((bad + 1))
	cat "$work/run.log"
	mv "$work/run.log" "$work/logs/"
	mv "$work/logs" "$work/found-$bad"
	echo "FAILED; the logs are in $work/found-$bad"
	((bad < 5)) # more runs would only repeat the failure
}

for ((runs = 0; $# ? SECONDS < ${1:-0} * 60 : runs < ${ROUNDS:-1} * ${#pairs[@]}; )); do
	pair=${pairs[runs++ % ${#pairs[@]}]} faults=20
	[[ $pair == *+memqueue ]] && faults=0
	one "$pair" 100 "$faults" || break
done
echo "$runs runs, $bad failed"
exit "$((bad > 0))"
