# POSIX make. Every target works from a fresh clone; `make` alone lists them.
GO ?= go
FUZZTIME ?= 10m
PREFIX ?= /usr/local
# Without -trimpath, "go test" reuses most of the packages that "make build" has compiled. "make dist" adds that flag.
BUILDFLAGS ?=
SEEDS ?= 10000
ROUNDS ?= 50
SEED ?= 1
SCENARIOS ?= 2000
MODES ?= run,submit
FROM ?= 1
NODES ?= 1000
RACKS ?= 3
PERRACK ?= 3
CROWD ?= 100
RECIPES ?= all
ENVIRONMENTS ?= all
SCRIPTS ?= all
PASSES ?= 30
BUBBLES ?= 300
FS_SCENARIOS ?= 200
GATEWAY_SEEDS ?= 10
GOSSIP_SEEDS ?= 20
SHORT_FUZZTIME ?= 10s
XZ_ROUNDS ?= 5
KILLS ?= 100

.POSIX:
.PHONY: help
.PHONY: demo build install testbed testbed-down clean
.PHONY: test test-run test-system test-affected lint ci nightly cover dist
.PHONY: repeat bubbles test-nightly test-users race fuzz fuzz-short plant answers
.PHONY: sim sim-figures scale fair gossip-sim stealing random-graphs steal-levels decide gateways
.PHONY: clusters netns wan racks shares chaos churn soak uts devices hosts guide guests page arm64 installs
.PHONY: carried recipes environments differential differential-home differential-copies differential-fs differential-nfs
.PHONY: graph-memory figures rivals compare compare-quick bench peers queues forks embedding graphs rates startup real entitled polite metered unequal crowd many-jobs width carry-speed lines distcc offload python futures

help:
	@awk -F ':.*## ' '/^## / { printf "\n%s\n", substr($$0, 4) } /^[a-z0-9-]+:.*## / { printf "  %-20s %s\n", $$1, $$2 }' Makefile

## Use filch

demo: build ## start three nodes on this machine, run a job, show which node stole which tasks, and clean up
	@testbed/demo.sh bin/filch

build: ## build the static binary bin/filch
	@echo 'Building bin/filch. The first build downloads the libraries, and takes a few minutes.'
	@$(GO) mod download
	@CGO_ENABLED=0 $(GO) build $(BUILDFLAGS) -o bin/filch ./cmd/filch

install: ## copy bin/filch and its manual pages below $(PREFIX); builds only if a source is newer, since sudo has another cache
	test -x bin/filch && test -z "$$(find cmd exec gossip internal node steal topology go.mod -type f -newer bin/filch)" || $(MAKE) build
	mkdir -p $(DESTDIR)$(PREFIX)/bin
	cp bin/filch $(DESTDIR)$(PREFIX)/bin/.filch.new
	chmod 755 $(DESTDIR)$(PREFIX)/bin/.filch.new
	mv -f $(DESTDIR)$(PREFIX)/bin/.filch.new $(DESTDIR)$(PREFIX)/bin/filch
	ln -sf filch $(DESTDIR)$(PREFIX)/bin/filch-carry
	bin/filch help --man $(DESTDIR)$(PREFIX)/share/man/man1

testbed: build ## RACKS (3) racks of PERRACK (3) nodes in containers, and leave them running; testbed-down removes them (Docker)
	bin/filch testbed up --racks $(RACKS) --nodes $(PERRACK) --dir bin/testbed

testbed-down: ## end what testbed started
	bin/filch testbed down --dir bin/testbed

clean: ## remove what these targets made; a testbed ends first, as its containers know it by its directory
	-test ! -e bin/testbed/docker-compose.yml || bin/filch testbed down --dir bin/testbed
	rm -rf bin

## Check a change, and make a release

test: ## tier 1: the tests that run inside one process, on any machine and for any user (two minutes)
	$(GO) test ./...

test-run: ## the tests that suffice for the flags and the input of run and submit, with all of GNU parallel's recorded answers
	$(GO) test ./cmd/filch/...
	CI=true $(GO) test -tags system -count=1 -run 'Flag|Option|Run|Parallel' ./cmd/filch

test-system: ## tier 2: tests with processes, sockets, compilers or privileges, and every interleaving of the deques (nine minutes)
	.ci/test system -timeout 30m
	$(GO) test -tags stepper ./exec/deque/... ./exec/park/... ./exec/stepper/...

test-affected: ## both tiers, for the packages that your uncommitted changes can affect, or those since the commit SINCE
	.ci/test affected $(SINCE)

lint: ## gofmt, vet and staticcheck, for every build tag and system
	.ci/lint

ci: ## what every change has to pass
	.ci/run

nightly: ## tier 3: all parts that have not passed on this commit, or those in PARTS, and a table of the results (root; hours)
	@.ci/nightly $(PARTS)

cover: ## coverage of the tests, in bin/cover.html
	mkdir -p bin
	$(GO) test -tags system -coverprofile=bin/cover.out ./...
	$(GO) tool cover -html=bin/cover.out -o bin/cover.html
	$(GO) tool cover -func=bin/cover.out | tail -n 1

dist: ## binaries for Linux on amd64, arm64, armv6, armv7 and riscv64 and for macOS, with Debian packages, licences and checksums, in bin/dist; TARGETS selects some
	BUILDFLAGS="$(BUILDFLAGS)" TARGETS="$(TARGETS)" .ci/dist

## Repeat and vary the tests

repeat: ## tier 1, PASSES (30) times in shuffled order
	$(GO) test -count=$(PASSES) -shuffle=on -timeout 0 ./...

bubbles: ## the tests of tier 1 that run in virtual time, BUBBLES (300) times in shuffled order
	.ci/test bubbles $(BUBBLES)

test-nightly: ## tier 2 with all releases, and the tests with the tag nightly, such as shares and latencies in virtual time
	FILCH_COMPAT=all FILCH_OPTIONS=all .ci/test system -tags system,nightly -count=1 -timeout 50m

test-users: ## tier 2 as an ordinary user, with and without FUSE and user namespaces (root)
	export FILCH_USER_GOCACHE=$$(mktemp -d) && trap 'rm -rf "$$FILCH_USER_GOCACHE"' EXIT && status=0 && \
		for user in as-user 'as-user restricted'; do .ci/test system -count=1 -timeout 30m -exec "$$PWD/.ci/$$user" || status=1; done && \
		exit $$status

race: ## tiers 1 and 2 under the race detector (needs a C compiler)
	.ci/race -tags system -count=1 -timeout 50m

fuzz: ## every fuzz target for FUZZTIME (10m) each
	.ci/fuzz $(FUZZTIME)

fuzz-short: ## every fuzz target for SHORT_FUZZTIME (10s) each
	.ci/fuzz $(SHORT_FUZZTIME)

plant: ## each planted fault must be found by its test
	FILCH_PLANT=1 $(GO) test -tags system -count=1 -v -timeout 30m ./testbed/tests/plantedfaults/

answers: ## GNU parallel is asked whether the answers that tests expect are its own (needs parallel)
	FILCH_ASK_PARALLEL=1 $(GO) test -tags system ./cmd/filch ./cmd/filch/parallel -count=1 -v -run 'Oracle|LikeParallel'

## Simulate clusters in virtual time

sim: ## SEEDS (10000) clusters with random faults in virtual time; FROM is the first seed
	$(GO) test ./testbed/sim -count=1 -timeout 0 -v -run "TestSimulation|TestThemes|TestNobody|TestRuns|TestEveryWaitingTask|TestATreeOfCalls|TestRestrictedMembers" -seeds $(SEEDS) -from $(FROM)
	$(GO) test ./internal/job/copies/succession -count=1 -timeout 0 -v -run TestTakeovers -seeds $(SEEDS) -from $(FROM)

sim-figures: ## recompute testbed/sim/figures.txt, and fail if a figure has moved; MODE=record rewrites it (under a minute)
	GOGC=300 $(GO) test ./testbed/sim -count=1 -run TestNoFigureMoves -figures $(or $(MODE),check)

scale: ## NODES (1000) nodes in virtual time, a million tasks on one of them at first (minutes); CASE: bag-1s, bag-50ms, tree-1s, tree-50ms, each; FROM is the seed
	GOGC=300 $(GO) test ./testbed/sim -count=1 -timeout 0 -v -run "TestScale|TestNearStealsFirst|TestShares" -nodes $(NODES) -case "$(CASE)" -from $(FROM)

fair: ## fair shares in virtual time at full size: shares, short jobs, traffic, starvation (a minute); FROM is the seed
	$(GO) test ./testbed/sim -count=1 -timeout 0 -v -run "TestJobsShare|TestShortJobs|TestSmallHome|TestNoJobStarves" -full -from $(FROM)

gossip-sim: ## the cluster's simulations at full size, with GOSSIP_SEEDS (20) seeds (half an hour of two cores)
	GOSSIP_SIM=1 GOSSIP_SEEDS=$(GOSSIP_SEEDS) GOGC=300 $(GO) test -tags system,nightly -count=1 -v -timeout 2h -run TestSim ./gossip

stealing: ## the efficiency of recursive jobs and graphs on real nodes in virtual time, as medians of RUNS (5); CASES, such as sort:9x1:wan:flat, selects some (ten minutes)
	GOGC=400 $(GO) test -tags system ./node/internal/stealbench -count=1 -cpu 1 -timeout 0 -v -run TestBenchmark -rounds $(or $(RUNS),5) -cases "$(or $(CASES),all)"

random-graphs: ## 100 random graphs of futures on random links in virtual time, beside a greedy plan, and 100 with and without a distant zone; FROM is the first seed (five minutes)
	GOGC=400 $(GO) test -tags system ./node/internal/stealbench -count=1 -cpu 1 -timeout 0 -v -run TestRandomGraphs -graphs 100 -from $(FROM)

graph-memory: ## the peak memory of a tree reduction and of two streams of FRAMES (100000) frames, on six nodes in virtual time (a quarter of an hour)
	$(GO) test -tags system ./node/internal/stealbench -count=1 -cpu 1 -timeout 0 -v -run TestMemory -frames $(or $(FRAMES),100000)

steal-levels: ## the engine's steals by distance, beside a flat order; RECORDING (/) is a directory with a machine's sys and proc
	$(GO) test ./exec -count=1 -v -run TestStealsOnARecordedMachine -recording "$$(cd "$(or $(RECORDING),/)" && pwd)"

decide: ## how well Decide chooses while speeds and links change, beside simple rules
	$(GO) test ./testbed/decide -count=1 -v

gateways: ## Offload on 200 random gateways in virtual time, beside always local and always remote; FROM is the first seed (six minutes)
	$(GO) run ./testbed/benchmarks/gateway/fixedorder bin/fixedorder
	$(GO) test -overlay bin/fixedorder/overlay.json -tags system ./testbed/benchmarks/gateway/random -count=1 -cpu 1 -timeout 0 -v -fixed -gateways 200 -from $(FROM)

## Test real nodes

clusters: ## 40 real nodes, two sites over a high-latency link, and a testbed of containers (root, Docker)
	FILCH_CROWD=small $(GO) test -tags system -count=1 -v -timeout 15m -run TestCrowd ./testbed/benchmarks/largecluster
	FILCH_WAN=short $(GO) test -tags system -count=1 -v -timeout 10m ./testbed/wan
	FILCH_COMPOSE=1 $(GO) test -tags system -count=1 -v -timeout 20m ./testbed/tests/compose

netns: ## 20 nodes in network namespaces, with failures and partitions (root; some minutes)
	FILCH_NETNS=20 $(GO) test -tags system -count=1 -v -timeout 12m ./testbed/tests/membership

wan: ## two sites of real nodes over a high-latency link: delay, loss, a rate, address translation, no UDP (root; some minutes)
	FILCH_WAN=full $(GO) test -tags system -count=1 -v -timeout 30m ./testbed/wan/...

racks: ## real nodes in three racks: what crosses racks, and who waits for whom (root; some minutes)
	FILCH_RACKS=3 $(GO) test -tags system -count=1 -v -timeout 0 ./testbed/tests/racks

shares: ## how jobs divide 16 workers or four GPUs of real nodes, also beside long commands, after faults and with older releases (root; some minutes)
	FILCH_SHARES=1 $(GO) test -tags system -count=1 -v -timeout 0 ./testbed/tests/fairshares

chaos: ## ROUNDS (50) rounds of lost, sleeping and cut off machines against real nodes at work, from SEED on: with commands, with functions, with short outages, with submitted jobs, and with automatic takeovers (root)
	FILCH_CHAOS=$(ROUNDS) FILCH_CHAOS_SEED=$(SEED) $(GO) test -tags system -count=1 -v -timeout 0 ./testbed/tests/chaos

churn: ## a job with replicas loses its home node for good every two minutes, LOSSES (10) times, while workers come and go (root)
	FILCH_CHURN=$(or $(LOSSES),10) $(GO) test -tags system -count=1 -v -timeout 0 -run TestChurn ./testbed/tests/chaos

soak: ## one cluster ages through JOBS (20000) mixed jobs from SEED while MEMBERS (one for 50 jobs) come and go; "go doc ./testbed/tests/soak" has more variables (root; 70 minutes)
	FILCH_SOAK=$(or $(MODE),measure) FILCH_SOAK_SEED=$(SEED) FILCH_SOAK_JOBS="$(JOBS)" FILCH_SOAK_MEMBERS="$(MEMBERS)" FILCH_SOAK_DURATION="$(DURATION)" \
		FILCH_SOAK_KINDS="$(KINDS)" FILCH_SOAK_BINARY="$(BINARY)" $(GO) test -tags system -count=1 -v -timeout 0 ./testbed/tests/soak

uts: ## UTS T1, T3 and T1L over 1, 2 and 4 nodes, exact, also when nodes are killed and added (minutes)
	$(GO) test -tags system ./examples/uts -count=1 -timeout 0 -v -run TestTheCountIsExact -long

devices: build ## --each on twenty nodes at three sites, two behind NAT, beside GNU parallel over ssh (root; two minutes)
	FILCH=$$PWD/bin/filch testbed/benchmarks/slowlinks/devices

hosts: ## "filch add", "upgrade" and "remove" with sshd and systemd on bare machines, in namespaces (root, openssh-server, busybox-static; some minutes)
	FILCH_HOSTS=1 $(GO) test -tags system,nightly -count=1 -v -timeout 30m -skip TestGuide ./testbed/tests/addhosts

guide: ## the commands of the README and the guide, as they are written; SCRIPTS (all) selects some of testbed/guide/scripts (root, what "make hosts" needs, Docker, slurm-wlm, jq, r-base-core, python3-sklearn; 20 minutes)
	FILCH_HOSTS=1 FILCH_GUIDE="$(SCRIPTS)" $(GO) test -tags system -count=1 -v -p 1 -timeout 60m -run TestGuide ./testbed/tests/addhosts ./testbed/guide ./testbed/tests/compose

guests: ## the README's commands as an ordinary user, with Debian machines under QEMU; CASES selects some of user, sudo, no-userns, ssh and nfs (root, Debian, a quiet machine; under an hour)
	for case in $(or $(CASES),user sudo no-userns ssh nfs); do testbed/tests/guests/check $$case || exit; done

page: ## the page of "filch web" in a browser: every view, keys, contrast, with real nodes and with 1,000 (Chromium)
	@command -v chromium || command -v chromium-browser || command -v google-chrome || { echo 'make page needs Chromium'; exit 1; }
	$(GO) test -tags system ./cmd/filch ./cmd/filch/page -count=1 -v -run 'ThePage|OtherSites'

arm64: ## a WebAssembly program on a node of this processor and one of arm64 (qemu-user; minutes)
	FILCH_ARM64=build $(GO) test -tags system,nightly -count=1 -v -timeout 30m -run TwoProcessors ./testbed/compat

installs: ## an armv7 node under qemu-user beside one of this processor, a job with the installed Debian package, and 32-bit programs in a view (root, qemu-user, and QEMU if the kernel runs no 32-bit programs; minutes)
	FILCH_ARMV7=build FILCH_PACKAGE=build $(GO) test -tags system,nightly -count=1 -v -timeout 60m -run 'Armv7|DebianPackage' ./testbed/compat
	testbed/tests/guests/programs32

## Test --carry

carried: ## files follow commands to nodes that share nothing: daily work, speed, and nodes killed, disks full (root; some minutes)
	FILCH_CARRIED=1 $(GO) test -tags system -count=1 -v -timeout 60m ./testbed/tests/carry

# This virtual environment has the current releases of the Python tools that filch is tested with.
bin/_python-tools:
	/usr/bin/python3 -m venv $@
	$@/bin/pip install --quiet 'dask[array,dataframe,distributed]' ipykernel joblib netCDF4 optuna scikit-learn snakemake \
		snakemake-executor-plugin-cluster-generic xarray zarr || { rm -r $@; exit 1; }

futures: build bin/_python-tools ## Python's futures over a slow link, GRAPHS (200) random graphs of them, Dask's collections and a Jupyter kernel (root, python3-venv, a network; 40 minutes)
	cd cmd/filch/python/tests && export FILCH_PYTHON=/usr/bin/python3 && \
		./with-slow-link $(CURDIR)/bin/filch python test_executor.py Remote && \
		./with-slow-link $(CURDIR)/bin/filch python test_futures.py Remote && \
		RATE=100mbit ./with-slow-link $(CURDIR)/bin/filch python random_graphs.py 1 $(or $(GRAPHS),200) && \
		FILCH_PYTHON=$(CURDIR)/bin/_python-tools/bin/python $(CURDIR)/bin/filch python test_dask.py

recipes: bin/_python-tools ## the tools of docs/guide/tools.md and the programs of docs/guide/files.md, on nodes that lack them; RECIPES (all) selects some (root; five minutes)
	FILCH_RECIPES="$(RECIPES)" $(GO) test -tags system -count=1 -v -timeout 30m -run 'TestToolRecipes|TestRealPrograms' ./testbed/tests/carry

environments: ## uv, Poetry, conda, real libraries and a model on a node without Python; ENVIRONMENTS (all) selects some (root, python3-venv, micromamba, a network, 10 GB in bin/_environments; ten minutes)
	FILCH_ENVIRONMENTS="$(ENVIRONMENTS)" $(GO) test -tags system -count=1 -v -timeout 90m -run TestEnvironments ./testbed/tests/carry

differential: ## SCENARIOS (2000) sets of file operations, from SEED on, must end with --carry as they could have locally, in each of MODES (run,submit) (root; 20 minutes)
	FILCH_DIFFERENTIAL=$(SCENARIOS) FILCH_DIFFERENTIAL_SEED=$(SEED) FILCH_DIFFERENTIAL_MODE=$(MODES) $(GO) test -tags system -count=1 -v -timeout 0 -run 'TestCarried|TestInputsThatChange' ./testbed/differential

differential-home: ## the differential test with filch submit --home (root; half an hour)
	$(MAKE) differential MODES=home

differential-copies: ## the differential test with filch submit --home --copies (root; under an hour)
	$(MAKE) differential MODES=copies

differential-fs: ## FS_SCENARIOS (200) seeds of the differential test on each of ext4 with coarse timestamps, btrfs, XFS and tmpfs (root, btrfs-progs, xfsprogs)
	for fs in coarse btrfs xfs tmpfs; do FILCH_DIFFERENTIAL_FS=$$fs $(MAKE) differential SCENARIOS=$(FS_SCENARIOS) || exit; done

differential-nfs: ## FS_SCENARIOS (200) seeds of the differential test on NFSv4, in a virtual machine (root, Debian, QEMU)
	FILCH_DIFFERENTIAL=$(FS_SCENARIOS) FILCH_DIFFERENTIAL_SEED=$(SEED) testbed/differential/nfs-guest

## Measure

figures: ## the named measurements of docs/reference/benchmarks.md and testbed/benchmarks/README.md, in bin/figures; FIGURES selects some; LUA as for distcc (root, Docker, a quiet machine; two hours)
	LUA="$(LUA)" testbed/benchmarks/figures.sh $(FIGURES)

bin/_rivals/prepared: testbed/benchmarks/schedulers/prepare
	testbed/benchmarks/schedulers/prepare bin/_rivals

rivals: build bin/_rivals/prepared ## filch beside Ray, Dask and, if hq is in the PATH, HyperQueue, for RUNS (3) rounds: writes the tables in docs/reference/benchmarks.md and testbed/benchmarks/README.md, unless ROWS or TOOLS selects some (root, python3-venv, a network, a quiet machine; 22 minutes)
	FILCH=$$PWD/bin/filch VENV=$$PWD/bin/_rivals /usr/bin/python3 -B testbed/benchmarks/schedulers/compare.py \
		--rounds $(or $(RUNS),3) --rows "$(ROWS)" --tools "$(TOOLS)" --page docs/reference/benchmarks.md --details testbed/benchmarks/README.md

compare: ## filch beside xargs, GNU parallel and goroutine pools: writes the comparison in docs/reference/benchmarks.md (some ten minutes)
	cd testbed/benchmarks/rivals && $(GO) run . -only compare -rounds 5 -tasks 2000000 -docs ../../../docs/reference/benchmarks.md -plot ../../../docs/reference/comparison.svg

compare-quick: ## whether all contests of compare run; measures nothing (a minute)
	cd testbed/benchmarks/rivals && $(GO) run . -only compare -quick

bench: ## filch beside its rivals in one run, as ratios (some minutes)
	cd testbed/benchmarks/rivals && $(GO) run .

queues: ## a named queue beside NATS JetStream, on loopback and with a round trip of 100 ms (root)
	cd testbed/benchmarks/rivals && $(GO) build -o bin/queues ./queues && bin/queues && bin/queues -delay 50ms

peers: ## stealing between two real nodes, on loopback and over a line of 10 ms (root)
	cd testbed/benchmarks/rivals && $(GO) build -o bin/peers ./peers && bin/peers && bin/peers -delay 10ms -only spin,first

forks: ## recursion that forks at every step beside the same without forks, oneTBB, and a call to another node beside a stream (minutes, on a quiet machine)
	$(GO) run ./testbed/benchmarks/forks
	cd testbed/benchmarks/rivals && $(GO) run . -only fib -rounds 9
	cd testbed/benchmarks/rivals && $(GO) build -o bin/peers ./peers && bin/peers -only echo

embedding: ## what each Define adds to a program, and the heap over ten million mixed calls (ten minutes)
	$(GO) test -tags system,nightly ./node -count=1 -v -run TestADefineAddsLittle
	GOGC=800 $(GO) test ./node/nodetest -count=1 -cpu 1 -timeout 0 -v -run TestTheHeapStaysFlat -heap-calls 10000000

graphs: ## stencil and butterfly graphs on two processes: the shortest task with 50 % efficiency (under two minutes, on a quiet machine)
	$(GO) run ./testbed/benchmarks/graphs

rates: ## how fast commands start, beside xargs -P and GNU parallel (some minutes)
	testbed/benchmarks/rates.sh

startup: ## how long filch exec and filch run take for a command that does nothing, beside a Go program that does nothing
	$(GO) run ./testbed/benchmarks/startup

real: ## checksum and compress a real tree, beside a sequential run and xargs -P
	testbed/benchmarks/real.sh

entitled: ## a job comes beside commands that hold all cores: its wait and its share of the CPU
	$(GO) run ./testbed/benchmarks/newjob

polite: build ## the speed of an owner's program beside other nodes' commands, and how soon --lend-while stops them (two minutes, on a quiet machine)
	$(GO) run ./testbed/benchmarks/ownerspeed -filch bin/filch

metered: build ## the traffic of idle metered nodes among 3 and 20 nodes, and how soon they start a task (root, nft; ten minutes)
	FILCH=bin/filch testbed/benchmarks/metered/measure 3
	FILCH=bin/filch testbed/benchmarks/metered/measure 20 4

unequal: ## jobs on machines of different speeds: simulated, then on three real nodes beside Dask and GNU parallel, with XZ_ROUNDS (5) rounds of compression; BINARY selects another filch (root; 20 minutes)
	$(GO) test ./testbed/sim -count=1 -timeout 0 -v -run 'TestASlowMachine|TestALongJob|TestTasksThatMayRunTwice|TestHeavyTails' -full
	FILCH_UNEQUAL=$(XZ_ROUNDS) FILCH_UNEQUAL_BINARY="$(BINARY)" $(GO) test -tags system -count=1 -v -timeout 0 ./testbed/benchmarks/unequal

crowd: ## CROWD (100) real nodes beside as many Serf agents: forming, idling, a job, failures; ROWS selects measurements, BINARY another filch (root; some minutes)
	FILCH_CROWD=$(CROWD) FILCH_CROWD_ROWS="$(ROWS)" FILCH_CROWD_BINARY="$(BINARY)" $(GO) test -tags system -count=1 -v -timeout 0 -run TestCrowd ./testbed/benchmarks/largecluster

many-jobs: ## CPU and memory of real nodes for 400 and 4,000 waiting jobs and for a million tasks; ROWS and BINARY as for crowd (root; two minutes)
	FILCH_MANY_JOBS=1 FILCH_CROWD_ROWS="$(ROWS)" FILCH_CROWD_BINARY="$(BINARY)" $(GO) test -tags system -count=1 -v -timeout 0 -run TestManyJobs ./testbed/benchmarks/largecluster

width: ## each feature through each interface, with a small and a tenfold input from SEED, beside plain tools; the regular expression ROWS selects rows, BINARY another filch (root, curl, jq, rsync; ten minutes)
	FILCH_WIDTH=1 $(GO) test -tags system -count=1 -v -timeout 0 -run TestWidth ./testbed/benchmarks/width -seed $(SEED) -rows '$(ROWS)' -filch "$(BINARY)"

carry-speed: ## what --carry costs, as a table: a build, single commands, many results, large and small files, each beside the same without it (root; some minutes)
	FILCH_CARRIED=1 $(GO) test -tags system -count=1 -v -timeout 60m -run 'TestSpeed$$' ./testbed/tests/carry

lines: build ## what --carry costs over slow links, as tables: cold starts, jobs beside --local, and five workers (root, SciPy, pandas, R; 40 minutes)
	export FILCH=$$PWD/bin/filch CORES=2 && \
		testbed/benchmarks/slowlinks/measure wan limit python r gcc long short && \
		CORES=1 INPUT_MB=50 testbed/benchmarks/slowlinks/measure wan five && \
		testbed/benchmarks/slowlinks/measure wifi python long short && \
		testbed/benchmarks/slowlinks/measure 100:5:20 long short && \
		LOSS=1 testbed/benchmarks/slowlinks/measure wan gcc long

distcc: ## a build of Lua's interpreter with filch and with distcc; LUA is the directory with its C files (root; two minutes)
	FILCH_CARRIED=1 FILCH_LUA=$(LUA) $(GO) test -tags system -count=1 -v -timeout 30m -run TestBesideDistcc ./testbed/tests/carry

offload: ## a gateway with failing peers, overload, slow links and a battery: in virtual time, then with real processes (root, a quiet machine)
	$(GO) test -tags system,nightly ./node/nodetest -count=1 -v -run 'Outages|HealthyPeer' -gateway-seeds $(GATEWAY_SEEDS)
	FILCH_OFFLOAD=1 $(GO) test -tags system ./examples/offload -count=1 -v -run RealProcesses
	FILCH_OFFLOAD=rivals $(GO) test -tags system,nightly ./testbed/benchmarks/gateway -count=1 -v -timeout 30m -seeds $(GATEWAY_SEEDS) -rivals

python: build ## the Python library: scripts beside process pools, CPython's and joblib's tests, then its speed beside process pools and loky, and KILLS (100) kills of a node (root, a quiet machine, Debian 12, 40 minutes; it installs its packages, and the further versions in PYTHONS (3.14))
	apt-get update -qq && apt-get install -y -qq --no-install-recommends patchelf libpython3.11-testsuite \
		$(addprefix python3-,attr cloudpickle joblib numpy pydantic pytest sklearn)
	FILCH_PYTHON=/usr/bin/python3 bin/filch python cmd/filch/python/tests/differential.py
	for version in $(or $(PYTHONS),3.14); do python=$$(cmd/filch/python/tests/install-python $$version) && \
		FILCH_PYTHON=$$python bin/filch python cmd/filch/python/tests/differential.py || exit; done
	FILCH_PYTHON=/usr/bin/python3 bin/filch python cmd/filch/python/tests/conformance.py
	FILCH_PYTHON=/usr/bin/python3 KILLS=$(KILLS) bin/filch python cmd/filch/python/tests/measure.py
	FILCH=$$PWD/bin/filch CORES=2 testbed/benchmarks/slowlinks/measure wifi executor
