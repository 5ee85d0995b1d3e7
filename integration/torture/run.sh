#!/usr/bin/env bash
# Runs torture until the goals are reached (summary/main.go), or for as long as is
# wanted: runs of a few minutes, each with a seed of its own, each adding a line to
# docs/torture/results.jsonl. It goes on where it ended, and prints the sums.
#
#   ./run.sh                        # until every pair has reached its goal
#   ./run.sh 60                     # for an hour at most
#   PAIR=mariadb+rabbitmq ./run.sh  # that pair alone, ROUNDS (1) runs more
#   ./run.sh -table                 # only writes the table into docs/fault-testing.md
#
# Of a run that finds something the logs stay, in a folder that it names; the
# seed repeats its plan: see docs/fault-testing.md.
set -uo pipefail
export GOCAP_FULL=1
cd "$(dirname "$0")" || exit 1
results=$(cd ../.. && pwd)/docs/torture/results.jsonl
doc=../../docs/fault-testing.md
mkdir -p "$(dirname "$results")"

sums() {
	go run ./summary -results "$results" -write "$doc"
	go run ./summary -results "$results"
}

if [[ ${1:-} == -table ]]; then
	sums
	exit
fi
minutes=${1:-100000}
work=$(mktemp -d) || exit 1
trap 'rm -rf "$work/torture.test"; rmdir "$work" 2>/dev/null; sums' EXIT
go test -c -o "$work/torture.test" . || exit 1

bad=0
# one PAIR KILLS FAULTS: a run. One of five restarts servers of its own.
one() {
	local restarts=0 full=0
	((RANDOM % 5 == 0)) && restarts=3
	if [[ $1 == sqlite+* ]]; then
		restarts=0 full=$(($2 / 15))
	fi
	mkdir -p "$work/logs"
	if GOCAP_TORTURE_PAIR=$1 GOCAP_TORTURE_KILLS=$2 GOCAP_TORTURE_FAULTS=$3 GOCAP_TORTURE_FREEZES=$(($2 / 10)) \
		GOCAP_TORTURE_ROLLS=$(($2 / 15)) GOCAP_TORTURE_RESTARTS=$restarts GOCAP_TORTURE_FULL=$full \
		GOCAP_TORTURE_REPORT=$results GOCAP_TORTURE_DIR=$work/logs \
		"$work/torture.test" -test.run 'TestTorture/' -test.v -test.timeout 30m >"$work/run.log" 2>&1; then
		grep -hE 'GOCAP_TORTURE_SEED|kills,' "$work/run.log"
		rm -rf "$work/logs" "$work/run.log"
		return
	fi
	bad=$((bad + 1))
	cat "$work/run.log"
	mv "$work/run.log" "$work/logs/"
	mv "$work/logs" "$work/found-$bad"
	echo "FOUND something: $work/found-$bad"
	((bad < 5)) # else it is always the same
}

if [[ -n ${PAIR:-} ]]; then
	for ((i = 0; i < ${ROUNDS:-1}; i++)); do
		faults=20
		[[ $PAIR == *+memqueue ]] && faults=0
		one "$PAIR" 100 "$faults" || break
	done
else
	while ((SECONDS < minutes * 60)); do
		read -r pair kills faults < <(go run ./summary -results "$results" -next) || break
		one "$pair" $((kills > 100 ? 100 : kills)) $((faults > 20 ? 20 : faults)) || break
	done
fi
exit "$((bad > 0))"
