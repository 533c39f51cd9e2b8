#!/bin/bash
# Measures the figures of docs/reference/benchmarks.md and testbed/benchmarks/README.md, one measurement after another.
#
#   testbed/benchmarks/figures.sh [NAME...]
#
# Each NAME selects one of the measurements below, and the default is all of them. A measurement leaves out long tests that
# these pages do not quote; the Makefile's targets run them. Its output goes to bin/figures/NAME.log. The script prints the
# share of the CPU time that was in use in the second before each measurement, and the share that the hypervisor took
# during it. Figures are comparable only if both are close to zero. A measurement fails if its test does, which includes
# some that miss a goal; its log still has the figures.
#
# It needs root, Docker, and the Debian packages that .ci/run installs, as well as distcc, g++, libtbb-dev,
# netcat-openbsd, python3-distributed, python3-pandas, python3-scipy, python3-sklearn, python3-venv, r-base-core, rsync,
# strace, xz-utils and zstd. For distcc, LUA must name the directory with the C files from a source release of Lua.
# The measurements devices, data and metered need iptables, nftables and openssh-server, and recipes needs the programs that
# docs/guide/files.md lists. For levels, RECORDING must name the unpacked 128arm-2pa2n8cluster4co of hwloc's test suite.
set -uo pipefail
cd "$(dirname "$0")/../.." || exit 1
export CGO_ENABLED=0 FILCH=$PWD/bin/filch

all=(readme rivals compare startup forks peers wan graphs memory racks crowd churn shares unequal carry distcc lines wasm offload python
	polite netns reload testbed soak devices data metered recipes size stealing levels scale gateways queues simulations)

# system_test PACKAGE PATTERN runs the tests of a package in testbed whose names match the pattern.
system_test() { go test -tags system,nightly -count=1 -v -timeout 0 -run "$2" "./testbed/$1"; }

measure_readme() { FILCH_HOSTS=1 system_test tests/addhosts TestTheReadmesTranscript; }
measure_rivals() { make rivals; }
measure_compare() { make compare; }
measure_startup() { make startup; }
measure_peers() { make peers; }
measure_wan() { FILCH_WAN=full FILCH_WAN_ROUNDS=3 system_test wan TestFarSitesAreWorthIt; }
measure_graphs() { make graphs; }
measure_memory() { make graph-memory; }
measure_racks() { FILCH_RACKS=3 system_test tests/racks TestRealNodesStealNearFirst; }
measure_crowd() { make crowd CROWD=100 ROWS=form,idle,power-cut; }
measure_churn() { make churn LOSSES=3; }
measure_unequal() { FILCH_UNEQUAL=5 system_test benchmarks/unequal .; }
measure_distcc() { make distcc LUA="${LUA:?set it to the directory with the C files of Lua}"; }
measure_wasm() { testbed/benchmarks/wasm.sh "$FILCH"; }
measure_offload() { FILCH_OFFLOAD=rivals system_test benchmarks/gateway TestWithRealProcesses; }
measure_polite() { go run ./testbed/benchmarks/ownerspeed -filch "$FILCH" -only speed,baseline; }
measure_netns() { FILCH_NETNS=20 system_test tests/membership TestNamespaces; }
measure_soak() { make soak SEED=11; }
measure_reload() { go test ./internal/job/home -run - -bench AMillionTasks; }
measure_devices() { testbed/benchmarks/slowlinks/devices; }
measure_recipes() { FILCH_RECIPES=all system_test tests/carry TestRealPrograms; }
measure_levels() { make steal-levels RECORDING="${RECORDING:?set it to the directory with the recorded machine}"; }
measure_gateways() { make gateways; }
measure_queues() { make queues; }

measure_forks() {
	go run ./testbed/benchmarks/forks
	go run -C testbed/benchmarks/rivals . -only fib -rounds 9
}

measure_shares() {
	FILCH_SHARES='two home nodes' system_test tests/fairshares TestRealNodesShareTheClusterFairly
	FILCH_SHARES=1 system_test tests/fairshares TestASmallJobGetsItsShare
	FILCH_SHARES=1 system_test tests/fairshares TestRealNodesShareGPUsFairly
}

measure_carry() {
	FILCH_CARRIED=1 system_test tests/carry 'TestSpeed$|TestFilesOnTheirWayToANewHome|TestAJobFinishesWithoutTheLaptop'
}

measure_lines() {
	export CORES=2 STATES=cold PROGRAMS='python r gcc'
	testbed/benchmarks/slowlinks/measure wan limit python r gcc long short
	testbed/benchmarks/slowlinks/measure wifi long short
	testbed/benchmarks/slowlinks/measure 100:5:20 long short
}

measure_python() {
	FILCH_PYTHON=/usr/bin/python3 "$FILCH" python cmd/filch/python/tests/measure.py calls grid files argument
}

measure_testbed() {
	trap '"$FILCH" testbed down --dir bin/testbed' EXIT
	"$FILCH" testbed up --dir bin/testbed
	for workload in bag search gateway; do
		(cd bin && "$FILCH" testbed run "$workload" --rounds 5)
	done
	"$FILCH" testbed link --zone-link rtt=100ms,rate=10mbit
	(cd bin && "$FILCH" testbed run sort --rounds 5 && "$FILCH" testbed run pipeline --rounds 5)
}

measure_data() {
	for workload in results results results overlap pipeline locality site; do
		testbed/benchmarks/slowlinks/data "$workload"
	done
	go test ./internal/carry/locations -run - -bench Millions
}

measure_metered() {
	testbed/benchmarks/metered/measure 3
	testbed/benchmarks/metered/measure 20 4
	# Ordinary nodes exceed the limit for metered nodes, for which the script exits with 1.
	METERED='' SPAN=60 testbed/benchmarks/metered/measure 3 || [ $? -eq 1 ]
}

measure_size() {
	dir=$(mktemp -d)
	trap 'rm -rf "$dir"' EXIT
	sed -n '/^package main$/,/^}$/p' README.md >"$dir/main.go"
	go build -o "$dir/plain" "$dir/main.go"
	go build -o "$dir/stripped" -ldflags='-s -w' "$dir/main.go"
	wc -c "$dir/plain" "$dir/stripped"
	go test -tags system,nightly ./node -count=1 -v -run TestADefineAddsLittle
}

measure_stealing() {
	local searches=(search:{9,32}x1:testbed:labels search:32x1:testbed:flat)
	local programs=({two-homes,one-home,first-error}:{9,32}x1:testbed:labels {shares,rolling}:9x1:testbed:labels
		{drain,crash}:32x1:testbed:labels)
	make stealing
	make random-graphs FROM=30001
	make stealing RUNS=21 CASES="${searches[*]}"
	make stealing RUNS=9 CASES="${programs[*]}"
}

measure_scale() {
	make scale
	for seed in 2 3 4 5; do
		GOGC=300 go test ./testbed/sim -count=1 -timeout 0 -v -run TestScale -nodes 1000 -case tree-50ms -from "$seed"
	done
}

# Simulations run in virtual time, so the machine's speed has no influence on their figures.
measure_simulations() {
	make -k fair decide
	GOSSIP_SIM=1 go test -tags system,nightly ./gossip -count=1 -timeout 0 -v -run TestSimCost
	go test -tags system,nightly ./node/nodetest -count=1 -v -run Outages -gateway-seeds 10
	go test ./testbed/sim -count=1 -timeout 0 -v -full -run 'TestASlowMachine|TestALongJob|TestTasksThatMayRunTwice|TestHeavyTails'
}

# cpu_ticks prints the machine's total, busy and stolen CPU time.
cpu_ticks() { awk '$1 == "cpu" { busy = $2 + $3 + $4 + $7 + $8; print busy + $5 + $6 + $9, busy, $9 }' /proc/stat; }

# percent_since TICKS COLUMN prints the busy (2) or stolen (3) percentage of the CPU time since cpu_ticks printed TICKS.
percent_since() { echo "$1 $(cpu_ticks)" | awk -v k="$2" '{ printf "%.1f", 100 * ($(k + 3) - $k) / ($4 - $1 + 1) }'; }

[ $# -gt 0 ] || set -- "${all[@]}"
for name; do
	if ! declare -F "measure_$name" >/dev/null; then
		echo "there is no measurement $name; choose from: ${all[*]}" >&2
		exit 2
	fi
done
mkdir -p bin/figures && go build -o "$FILCH" ./cmd/filch || exit 1
echo "$(nproc) cores of $(sed -n 's/^model name\s*: //p' /proc/cpuinfo | head -n 1), Linux $(uname -r), $(go env GOVERSION)"
status=0
for name; do
	ticks=$(cpu_ticks) began=$SECONDS result=ok
	sleep 1
	busy=$(percent_since "$ticks" 2)
	# A failed step does not stop the later steps of its measurement.
	(
		set -E
		trap 'failed=1' ERR
		"measure_$name"
		exit "${failed:-0}"
	) >"bin/figures/$name.log" 2>&1 </dev/null
	# shellcheck disable=SC2181 # inside a condition, the trap would not run
	[ $? -eq 0 ] || result=FAIL status=1
	printf '%-4s %5ds  %-12s %s %% busy before, %s %% stolen\n' "$result" $((SECONDS - began)) "$name" "$busy" "$(percent_since "$ticks" 3)"
done
exit $status
