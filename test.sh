#!/usr/bin/env bash
# Runs the tests and sets up the servers that they need (see docs/internals/testing.md).
#
#   ./test.sh                          the library, and the adapters for PostgreSQL and RabbitMQ
#   ./test.sh -backends                the other databases and brokers, the simulation and the integration tests
#   ./test.sh -full                    both, and restarts, clusters, swarms, torture, upgrades,
#                                      the race detector, the timed tests and -current
#   ./test.sh -part brokers pulsar     these parts of the full tier
#   ./test.sh -parts                   lists the parts and their packages
#   ./test.sh -pulsar                  the part pulsar, and Pulsar's torture and upgrade tests
#   ./test.sh -current                 the adapters on MySQL and on current PostgreSQL,
#                                      RabbitMQ and Valkey, from conda-forge
#   ./test.sh -main ./storage/postgres these packages, with only PostgreSQL and RabbitMQ started
#   ./test.sh -run TestStop ./cap/...  other arguments go to go test
set -euo pipefail
cd "$(dirname "$0")"

missing() {
	printf 'test.sh: %s\n' "$@" >&2
	exit 1
}

need_go() {
	command -v go >/dev/null || missing \
		"the go command is missing." \
		"Install Go $(awk '$1 == "go" {print $2}' go.mod) or newer from https://go.dev/dl and put its bin folder in PATH."
}

# The race detector is linked through cgo: it takes a compiler and the headers
# of the C library.
have_c_compiler() {
	local cc
	cc=$(go env CC)
	printf '#include <stdlib.h>\nint main(void) { return 0; }\n' |
		$cc -x c -o /dev/null - 2>/dev/null
}

provide_c_compiler() {
	have_c_compiler && return
	[[ -e /etc/debian_version && $EUID -eq 0 ]] || return 1
	echo "test.sh: installing a C compiler"
	debian_packages gcc libc6-dev && have_c_compiler
}

debian_packages() {
	export DEBIAN_FRONTEND=noninteractive
	apt-get update -qq </dev/null &&
		apt-get install -y -qq --no-install-recommends "$@" </dev/null
}

# main_packages prints the packages of a plain ./test.sh, and other_packages the rest of the root module.
others='^./(cmd|cap/capotel|idempotency/redistracker|internal/(cli|remoting|sqltx/driver/mysqlpool|testkit/(archtest|cmd|simulation))'
others+='|examples/(brokers|cqrs|hello|idempotent|jobs|mongodb|pgonly|product|quickstart|saga|schedules|sqlc|tenants)'
others+='|storage/(mongodb|mysql|pgxstore|pgxtx|sqlite|storagetest)|transport/(kafka|nats|redis|rocketmq|sqs|sqlqueue/mysqlqueue))(/|$)|^./codec$'
packages() {
	go list -find -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' ./... | sed "s|^$(go list -m)|.|"
}
main_packages() { packages | grep -Ev "$others"; }
other_packages() { packages | grep -E "$others"; }

# all_packages prints the packages with tests of the modules except examples/frameworks, as paths from the root.
all_packages() {
	local module
	for module in . transport/pulsar integration; do
		go -C "$module" list -find -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' ./... || exit
	done | sed "s|^$(go list -m)|.|"
}

# packages_of PART prints the packages of a part of the full tier.
packages_of() {
	local all package
	case $1 in
	current) printf '%s\n' ./storage/{mysql,postgres,pgxtx} ./transport/rabbitmq ./integration/{brokers,sqlqueue,drivers,tx} ;;
	frameworks) printf '%s\n' ./examples/frameworks/... ;; # go list would download the frameworks
	timed) grep -rl --include='*_test.go' '^func TestTimed' . | xargs -n 1 dirname | sort -u ;;
	*)
		all=$(all_packages) || return
		for package in $all; do
			if [[ $(part_of "$package") == "$1" || $package == ./integration/brokers && $(broker_share "$1") ]]; then
				echo "$package"
			fi
		done
		;;
	esac
}

# run_parts runs the selected parts one after another, each on new servers, and reports their durations.
run_parts() {
	local part start skips result summary='' status=0
	trap 'exit 130' INT
	for part in "${parts[@]}"; do
		printf '\n=== part %s\n' "$part"
		start=$SECONDS
		skips=$(wc -l <"$GOCAP_SKIP_LOG")
		result=passed
		if [[ $part == current && ! ${CI:-} ]] && ! command -v micromamba >/dev/null; then
			echo "the part current gets its servers from conda-forge: install micromamba" >>"$GOCAP_SKIP_LOG"
			result=skipped
		elif ! ./test.sh -part "$part" ${race:+-race} ${flags[@]+"${flags[@]}"}; then
			result=FAILED
			status=1
		elif (($(wc -l <"$GOCAP_SKIP_LOG") > skips)); then
			result='passed, but some tests were skipped'
		fi
		summary+=$(printf '%-13s %3d min  %s' "$part" $(((SECONDS - start + 30) / 60)) "$result")$'\n'
	done
	printf '\n=== parts\n%s' "$summary"
	report_skips
	return "$status"
}

# report_skips lists what this machine could not run, and passes that list on to a test.sh that has started this one.
report_skips() {
	[[ -s $GOCAP_SKIP_LOG ]] || return 0
	echo "test.sh: skipped on this machine (number of tests, reason and remedy):"
	sort "$GOCAP_SKIP_LOG" | uniq -c
	[[ ! $callers_skip_log ]] || cat "$GOCAP_SKIP_LOG" >>"$callers_skip_log"
}

# progress reads the output of go test -v. It prints a line for each package, the output of those
# that fail, and the counts.
progress() {
	local line output='' finished=0 passed=0 failed=0 skipped=0 failed_packages=()
	trap '' INT # after Ctrl-C, it still reports the results so far
	while IFS= read -r line; do
		case $line in
		'--- PASS:'*) passed=$((passed + 1)) ;;
		'--- SKIP:'*) skipped=$((skipped + 1)) ;;
		'--- FAIL:'*) failed=$((failed + 1)) output+=$line$'\n' ;;
		'ok  '* | FAIL$'\t'*)
			if [[ $line == FAIL* ]]; then
				printf %s "$output"
				failed_packages+=("$line")
			fi
			finished=$((finished + 1)) output=''
			printf '[%d%s, %d s] %s\n' "$finished" "$of" "$SECONDS" "$line"
			;;
		*) output+=$line$'\n' ;;
		esac
	done < <(grep -aEv --line-buffered '^=== (RUN|PAUSE|CONT)|^ +--- (PASS|SKIP):|^\? ')
	printf '%stest.sh: %d tests passed, %d failed, %d skipped\n' "$output" "$passed" "$failed" "$skipped"
	if ((${#failed_packages[@]})); then # a build error, a crash or a timeout need not fail any test
		printf '%s\n' "test.sh: ${#failed_packages[@]} of $finished packages failed:" "${failed_packages[@]}"
	fi
}

need_go
source .ci/go-env
source .ci/parts
callers_skip_log=${GOCAP_SKIP_LOG:-}
GOCAP_SKIP_LOG=$(mktemp)
export GOCAP_SKIP_LOG CGO_ENABLED=1
export GOCAP_OWN_SERVICES=${GOCAP_OWN_SERVICES:-1} # throwaway servers need not wait for the disk
trap 'rm -f "$GOCAP_SKIP_LOG"' EXIT
if ! provide_c_compiler; then
	reason="no C compiler for the race detector and mattn/go-sqlite3: install gcc and the C library's headers"
	[[ -z ${CI:-} ]] || missing "$reason"
	echo "$reason" >>"$GOCAP_SKIP_LOG"
	CGO_ENABLED=0
fi

# Tests mostly wait for servers, so more run at once than there are cores. Leaving
# out debug information and vet, which CI runs separately, speeds up the build.
go_test=(go test -shuffle=on -vet=off '-ldflags=-s -w' -timeout=18m -parallel=4)
flags=() root=() integration=() pulsar=() frameworks=() parts=() backends='' of='' only_pulsar='' race='' selected='' services=(bin/services)

# select_package PATH adds a package or a pattern to the list of its module.
select_package() {
	case $1 in
	./...) root+=(./...) integration+=(./...) ;;
	./transport/pulsar | ./transport/pulsar/*) pulsar=(./...) ;;
	./examples/frameworks | ./examples/frameworks/) frameworks+=(./...) ;;
	./examples/frameworks/*) frameworks+=(".${1#./examples/frameworks}") ;;
	./integration | ./integration/*) integration+=(".${1#./integration}") ;;
	*) root+=("$1") ;;
	esac
}

while (($#)); do
	argument=$1
	shift
	case $argument in
	-full) export GOCAP_FULL=1 ;;
	-part)
		[[ ${1:--} != -* ]] || missing "-part needs one or more of these names: ${full_parts[*]}"
		while [[ ${1:--} != -* ]]; do
			[[ " ${full_parts[*]} " == *" $1 "* ]] || missing "there is no part $1. The parts are: ${full_parts[*]}"
			parts+=("$1")
			shift
		done
		;;
	-parts)
		for part in "${full_parts[@]}"; do
			list=$(packages_of "$part" | xargs)
			echo "$part: $list"
		done
		exit
		;;
	-pulsar) export GOCAP_FULL=1 && only_pulsar=1 selected=1 pulsar=(./...) ;;
	-backends) backends=1 ;;
	-current | -main) services=(bin/services "$argument") ;;
	-race) race=1 ;;
	./...) select_package ./... ;;
	. | ./*) select_package "$argument" && selected=1 ;;
	-run | -run=* | -skip | -skip=* | -short* | --short* | --run* | --skip* | -test.run* | -test.skip*) flags+=("$argument") selected=1 ;;
	*) flags+=("$argument") ;;
	esac
done

if ((${#parts[@]})); then
	# A second -run or -skip would replace the part's own.
	[[ ! $selected && ! $backends && ${#services[@]} == 1 ]] ||
		missing "A part selects its own tests and servers. To select others, with packages or flags such as -run or -current, use -full instead of -part."
elif [[ ${GOCAP_FULL:-} == 1 && ! $selected && ! $backends && ${#services[@]} == 1 ]]; then
	parts=("${full_parts[@]}")
fi
if ((${#parts[@]} > 1)); then
	run_parts
	exit
fi
part=${parts[0]:-}
case $part in
'') ;;
current) export GOCAP_FULL='' && services=(bin/services -current) ;;
pulsar) export GOCAP_FULL=1 GOCAP_TAGS=pulsar ;;
*) export GOCAP_FULL=1 ;;
esac
listed=$part
if [[ ${services[*]} == *-current ]] && ((${#root[@]} + ${#integration[@]} + ${#frameworks[@]} == 0)); then
	listed=current
fi
if [[ $listed ]]; then
	root=() integration=() selected=1
	list=$(packages_of "$listed")
	for package in $list; do
		select_package "$package"
	done
	((${#root[@]} + ${#integration[@]} + ${#frameworks[@]})) || missing "found no package of the part $listed."
fi
# shellcheck disable=SC2207 # package paths have no spaces
if [[ $backends ]]; then
	root+=($(other_packages)) integration+=(./...)
elif [[ ! $selected && ${GOCAP_FULL:-} != 1 ]] && ((${#root[@]} == 0)); then
	root=($(main_packages))
	of=" of ${#root[@]}" services=(bin/main-services -main)
fi
report=cat
if [[ $backends || $of ]] && ((${#flags[@]} == 0)); then
	flags=(-v) report=progress
fi
((${#root[@]} + ${#integration[@]} + ${#pulsar[@]} + ${#frameworks[@]})) || root=(./...) integration=(./...)
# The Pulsar client takes minutes to build, so only the full tier links it.
if [[ ${GOCAP_FULL:-} == 1 && ${root[*]-} == ./... ]]; then
	pulsar=(./...)
fi

commands=()
# add DIRECTORY ARGUMENT...: adds a go test command. A failure does not stop the next.
add() {
	commands+=("$(printf '(cd %q && ' "$1" && printf '%q ' "${@:2}" ${flags[@]+"${flags[@]}"})) || bad=1;")
}

# add_packages DIRECTORY SKIP PACKAGE...: adds the commands that run all tests of the packages except those
# that match SKIP. The part's plain packages, repeats and scaled tests (see .ci/parts) get commands of their own.
add_packages() {
	local directory=$1 skip=$2 package plain=() raced=() repeating=() scaled=()
	shift 2
	for package; do
		if [[ $repeats ]] && is_plain "$directory/${package#./}"; then
			plain+=("$package")
			continue
		fi
		raced+=("$package")
		[[ $repeats ]] || continue
		! grep -qsE "^func ($repeats)[(]" "$directory/$package"/*_test.go || repeating+=("$package")
		! grep -qsE "^func ($scaled_tests)[(]" "$directory/$package"/*_test.go || scaled+=("$package")
	done
	((${#plain[@]} == 0)) || add "$directory" "${main[@]}" "-skip=$skip" "${plain[@]}"
	if ((${#repeating[@]})); then
		add "$directory" "${main[@]}" "-run=^($repeats)\$" "-skip=$skip" "${repeating[@]}"
		skip="^($repeats)\$|$skip"
	fi
	((${#scaled[@]} == 0)) || add "$directory" env GOCAP_SMALL=1 "${main[@]}" "${detector[@]}" "-run=^($scaled_tests)\$" "${scaled[@]}"
	((${#raced[@]} == 0)) || add "$directory" "${main[@]}" "${detector[@]}" "-skip=$skip" "${raced[@]}"
}

# add_bus runs the part bus at full size without the race detector. ".ci/run race" runs its short
# tests with the race detector, so only the others run again with it, on small workloads.
add_bus() {
	local package names
	add . "${main[@]}" "-skip=$skip" "${root[@]}"
	for package in "${root[@]}"; do
		names=$(long_tests "$package")
		[[ ! $names ]] || add . env GOCAP_SMALL=1 "${main[@]}" "${detector[@]}" "-run=^($names)\$" "$package"
	done
}

main=("${go_test[@]}") detector=(-race=false) repeats='' skip='^TestTimed'
export GOGC=${GOGC:-200} # the heaps of most tests are small, so the default collects very often
if [[ ${GOCAP_FULL:-} == 1 ]]; then
	main+=(-timeout=60m) # enough for all of integration/brokers, or for every upgrade scenario
	GOCAP_LINK_CACHE=''  # its binaries are large, and linking is a small part of its time
fi
if [[ $part == timed ]]; then
	# These measure real time, so they run one by one and without the race detector.
	export GOCAP_TIMED=1
	main+=(-p=1 -parallel=1 '-run=^TestTimed')
elif [[ $race || ${GOCAP_FULL:-} == 1 && $CGO_ENABLED == 1 ]]; then
	[[ $race || ! $part ]] || repeats=$({ repeats_of "$part" && echo "$scaled_tests"; } | xargs | tr ' ' '|')
	# These two packages are transpiled C, which the race detector slows 3 to 10 times.
	detector=(-race -gcflags=modernc.org/sqlite/lib=-race=false -gcflags=modernc.org/libc=-race=false)
	export GORACE=${GORACE:-atexit_sleep_ms=0} # by default, every test binary waits a second
fi
[[ ${GOCAP_TIMED:-} != 1 ]] || skip='^$'
if [[ $part == bus && $repeats ]]; then
	add_bus
elif ((${#root[@]})); then
	add_packages . "$skip" "${root[@]}"
fi
((${#pulsar[@]} == 0)) || add_packages transport/pulsar "$skip" "${pulsar[@]}"
# The race detector would need a second build of five frameworks. The tag leaves out gin's largest dependency.
((${#frameworks[@]} == 0)) || add examples/frameworks "${main[@]}" ${race:+"${detector[@]}"} -tags=nomsgpack "${frameworks[@]}"
# With GOCAP_TAGS set and empty, the full tier's integration tests leave out Pulsar.
[[ ${GOCAP_FULL:-} != 1 ]] || main+=("-tags=${GOCAP_TAGS-pulsar}")

# Two packages can need a command of their own. Torture has leases of 2 s, which expire if another
# package takes the cores, and a part may have only a share of integration/brokers.
together=() torture='' share=$(broker_share "$part")
if [[ ${GOCAP_FULL:-} == 1 && ${integration[*]-} == ./... ]]; then
	# shellcheck disable=SC2207 # package paths have no spaces
	integration=($(all_packages | sed -n 's|^./integration|.|p'))
fi
for package in ${integration[@]+"${integration[@]}"}; do
	if [[ $package == ./brokers && $share ]]; then
		add integration "${main[@]}" "${detector[@]}" "-run=$share" ./brokers
	elif [[ $package == ./brokers && $part == brokers ]]; then
		add_packages integration "$skip|$pulsar_tests|$rocketmq_tests" ./brokers
	elif [[ ${package%/} == ./torture ]]; then
		torture=1
	else
		together+=("$package")
	fi
done
((${#together[@]} == 0)) || add_packages integration "$skip" "${together[@]}"
[[ ! $torture ]] || add_packages integration "$skip" ./torture
if [[ $only_pulsar ]]; then
	add integration "${main[@]}" "${detector[@]}" -p=1 "-run=$pulsar_tests|^TestTorture\$/pulsar|^TestUpgrade\$/^0[.](4|13)[.]0\$/pulsar" ./brokers ./torture ./upgrade
fi
[[ ${GOCAP_FULL:-} != 1 || $selected ]] || add . ./test.sh -part timed

# compile_meanwhile COMMAND...: compiles the tests while the servers are installed and started, and then runs the
# command. That waits for the end of its input. go test reports any error of the compiler again.
compile_meanwhile() {
	{ go list -e -export -test -f '{{""}}' "${root[@]}" 2>/dev/null || true; } |
		"${services[@]}" bash -c 'cat >/dev/null; exec "$@"' test.sh "$@"
}

run=(bash -c "trap 'exit 130' INT; bad=0; ${commands[*]} exit \$bad")
if [[ " ${flags[*]-} " != *" -short "* && $part != bus ]]; then # these tests need no server
	echo "test.sh: building, and starting the servers; with empty caches, the first results take a few minutes"
	go build ${of:+-tags=mainservers} -o "${services[0]}" ./internal/testkit/cmd/services
	if [[ $of && ! $race ]]; then
		run=(compile_meanwhile "${run[@]}")
	else
		run=("${services[@]}" "${run[@]}")
	fi
fi
status=0 interrupted=''
trap 'interrupted=1' INT
"${run[@]}" | "$report" || status=$?
report_skips
if [[ $interrupted ]]; then
	echo "test.sh: interrupted"
	exit 130
elif ((status == 0)); then
	echo "test.sh: passed"
else
	echo "test.sh: FAILED; see the output above"
fi
[[ ! $of ]] || echo "test.sh: for the other databases and brokers, run ./test.sh -backends"
exit "$status"
