//go:build system && linux

package width

import "cmp"

// A row is one feature, used through one interface with one shape of input. The package comment has the rules.
type row struct {
	name     string
	size     int // the value of $N for the small input
	cluster  cluster
	input    input
	filch    string
	baseline string
}

var noNodes = cluster{noNodes: true}

var rows = []row{
	// filch run
	{name: "run-commands", size: 200, cluster: noNodes, input: words,
		filch:    `filch run -k /bin/echo <words`,
		baseline: `xargs -n1 /bin/echo <words`},
	{name: "run-remote", size: 200, input: words,
		filch:    `filch run --anywhere --on n1 /bin/echo <words | sort`,
		baseline: `xargs -P2 -n1 /bin/echo <words | sort`},
	{name: "run-many-arguments", size: 50_000, cluster: noNodes, input: words,
		filch:    `filch run -k -X printf '%s\\n' <words`,
		baseline: `xargs printf '%s\n' <words`},
	{name: "run-wide-table", size: 10_000, cluster: noNodes, input: wideTable,
		filch:    `filch run -k --csv --header : /bin/echo {c0} "{c$((N - 1))}" :::: table.csv`,
		baseline: `awk -F, 'NR > 1 { print $1, $NF }' table.csv | xargs -L1 /bin/echo`},
	{name: "run-long-line", size: 5000, input: longLine,
		filch:    `filch run --carry --on n1 --line-buffer --tag cat ::: line`,
		baseline: `cat line | sed 's/^/line\t/'`},
	{name: "run-pipe", size: 300_000, input: words,
		filch:    `cat words | filch run --carry --on n1 -k --pipe tr a-z A-Z`,
		baseline: `cat words | split -C 1M --filter 'tr a-z A-Z'`},
	{name: "run-resume", size: 20_000, cluster: noNodes, input: words,
		filch:    writeJobLog + `filch run -k --joblog log --resume /bin/echo <words`,
		baseline: writeJobLog + `awk 'NR == FNR { done[$1]; next } !(FNR in done)' log words | xargs -n1 /bin/echo`},
	{name: "run-each", size: 100, input: words,
		filch:    `filch run --each /bin/echo :::: words | awk '{ print $NF }' | sort`,
		baseline: `cat words words | xargs -P2 -n1 /bin/echo | sort`},
	{name: "run-long-template", size: 400, cluster: noNodes, input: words,
		filch:    `head -200 words | filch run -k /bin/echo $(seq -f '%g/{.}' "$N")`,
		baseline: `head -200 words | xargs -I{} /bin/echo $(seq -f '%g/{}' "$N")`},
	{name: "run-webassembly", size: 100, input: wordsAndWebAssembly,
		filch:    `chmod +x echo.wasm; filch run --carry --on n1 -k ./echo.wasm <words | tr '\0' '\n' | grep -v wasm$`,
		baseline: `xargs -n1 /bin/echo <words`},
	{name: "run-checkpoint", size: 200, input: words, // the first attempt saves N files and fails, and the second reads them
		filch:    resumableScript + `filch run --on n1 --retries 2 --checkpoint out/state sh ::: resumable.sh`,
		baseline: resumableScript + `sh resumable.sh || sh resumable.sh`},

	// filch exec
	{name: "exec-stream", size: 5000, input: longLine,
		filch:    `cat line | filch exec --anywhere --on n1 cat | cksum`,
		baseline: `cat line | cat | cksum`},
	{name: "exec-at-once", size: 5, cluster: cluster{workers: 64}, input: words, // the sleep makes all commands overlap
		filch:    `xargs -P0 -I{} filch exec --on n1 sh -c "sleep $((N / 12)); echo {}" <words | sort`,
		baseline: `xargs -P0 -I{} sh -c "sleep $((N / 12)); echo {}" <words | sort`},
	{name: "exec-repeated", size: 10, input: flatDirectory(100),
		filch:    `xargs -I{} filch exec --carry --on n1 cp in/{} out/{} <words`,
		baseline: `xargs -I{} cp in/{} out/{} <words`},
	{name: "exec-for-each-file", size: 2, input: flatDirectory(1000), // each call has another environment
		filch:    `cd in; xargs -I{} env FILE={} filch exec --carry --on n1 cp {} {}.copy <../words; xargs -I{} mv {}.copy ../out <../words`,
		baseline: `cd in; xargs -I{} env FILE={} cp {} {}.copy <../words; xargs -I{} mv {}.copy ../out <../words`},

	// Files that follow commands
	{name: "carry-commands", size: 30, input: flatDirectory(1),
		filch:    `filch run --carry --on n1 cp in/{} out/{} <words`,
		baseline: `xargs -P2 -I{} cp in/{} out/{} <words`},
	{name: "carry-append", size: 30, input: words,
		filch:    `filch run --carry --on n1 'echo {} >>out/log' <words; sort -o out/log out/log`,
		baseline: `xargs -P2 -I{} sh -c 'echo {} >>out/log' <words; sort -o out/log out/log`},
	{name: "carry-read-tree", size: 600, input: bushyTree,
		filch:    `filch exec --carry --on n1 sh -c 'find in -type f | sort | xargs cat | cksum'`,
		baseline: `find in -type f | sort | xargs cat | cksum`},
	{name: "carry-write-wide", size: 500, input: words,
		filch:    `filch exec --carry --on n1 split -l1 -a4 words out/`,
		baseline: `split -l1 -a4 words out/`},
	{name: "carry-copy-deep", size: 30, input: deepTree,
		filch:    `filch exec --carry --on n1 cp -r in out/`,
		baseline: `tar c in | tar x -C out`},
	{name: "carry-move-delete", size: 300, input: bushyTree,
		filch:    `cp -r in out/a; filch exec --carry --on n1 sh -c 'mv out/a out/b && find out -name "*[0-4].txt" -delete'`,
		baseline: `cp -r in out/a; mv out/a out/b && find out -name "*[0-4].txt" -delete`},
	{name: "carry-large-file", size: 5000, input: longLine,
		filch:    `filch exec --carry --on n1 sh -c 'tr a-z A-Z <line >out/line'`,
		baseline: `cat line | tr a-z A-Z | cat >out/line`},
	{name: "send-fetch", size: 300, input: bushyTree,
		filch:    `filch run --on n1 --send in --fetch out 'mkdir -p out && cp -r {} out/' ::: in`,
		baseline: `rsync -r in out/`},

	// Submitted jobs
	{name: "submit-tasks", size: 200, input: words,
		filch:    `filch attach -k "$(filch submit --anywhere /bin/echo :::: words)"`,
		baseline: `xargs -n1 /bin/echo <words`},
	{name: "submit-jobs", size: 10, input: words,
		filch:    `jobs=$(xargs -n1 filch submit /bin/echo <words); filch wait $jobs >&2; filch logs $jobs | sort`,
		baseline: `xargs -P2 -n1 /bin/echo <words | sort`},
	{name: "submit-cancel-retry", size: 30_000, input: words,
		filch: `job=$(filch submit --at +1h /bin/echo :::: words); filch cancel "$job" >&2
			filch attach "$(filch retry "$job/$((N - 1))")"`,
		baseline: `sed 's|^|/bin/echo |' words >commands; tail -1 commands | sh`},
	{name: "submit-gangs", size: 40, input: words,
		filch:    `cat words words | filch submit --anywhere --gang 2 -a - /bin/echo | xargs filch attach -k`,
		baseline: `cat words words | xargs -n1 /bin/echo`},
	{name: "submit-copies", size: 200, input: words, // without --on, the traffic would vary with the share that n1 steals
		filch:    `filch attach -k "$(filch submit --anywhere --on n1 --copies 1 /bin/echo :::: words)"`,
		baseline: `xargs -n1 /bin/echo <words`},
	{name: "submit-update", size: 100, input: words, // N waiting jobs are updated, listed and cancelled
		filch: `sed 's/.*/[[task]]\nid = "&"\nrun = "echo &"/' words >jobs.toml; jobs=$(filch submit --at +1h --file jobs.toml)
			filch update --nice 5 $jobs >&2
			filch jobs -o json | jq -r '.. | objects | select(.nice == 5 and .ended == null) | .name' | sort; filch cancel $jobs >&2`,
		baseline: `jq -R '{name: ., nice: 0}' words | jq '.nice = 5' | jq -r .name | sort`},
	{name: "submit-list-tasks", size: 5000, input: words,
		filch:    `filch jobs -o json "$(filch submit --at +1h /bin/echo :::: words)" | jq -r '.. | objects | select(has("index")) | .runs'`,
		baseline: `jq -Rn '{page: [inputs | {index: 0, runs: "/bin/echo \(.)"}]}' words | jq -r '.. | objects | select(has("index")) | .runs'`},
	{name: "submit-long-log", size: 300_000, input: words,
		filch:    `job=$(filch submit --carry --on n1 cat words); filch logs -f "$job" | cksum; filch logs "$job" | cksum`,
		baseline: `cat words | tee log | cksum; cat log | cksum`},
	{name: "home-tree", size: 400, cluster: cluster{smallSystem: true}, input: bushyTree,
		filch:    `job=$(filch submit --carry --home n1 --on n1 cp -r in out/); filch wait "$job" >&2; filch fetch "$job" >&2`,
		baseline: `rsync -r in out/`},
	{name: "home-repeated", size: 1, input: flatDirectory(1),
		filch: `for name in $(cat words); do
				job=$(FILCH_SNAPSHOT=partial filch submit --carry --home n1 --on n1 cp "in/$name" out/)
				filch wait "$job" >&2; filch fetch "$job" >&2
			done`,
		baseline: `for name in $(cat words); do rsync "in/$name" out/; done`},

	// Job files
	{name: "jobfile-chain", size: 100, input: graph(chain),
		filch:    `filch wait $(filch submit --file jobs.toml) >&2`,
		baseline: `make -j2`},
	{name: "jobfile-funnel", size: 100, input: graph(funnel),
		filch:    `filch wait $(filch submit --file jobs.toml) >&2`,
		baseline: `make -j2`},
	{name: "jobfile-along", size: 100, input: words,
		filch: `printf '%s\n' '[[task]]' 'id = "a"' 'lines-of = "words"' 'run = "echo {} >out/{}"' \
				'[[task]]' 'along = "a"' 'run = "mv out/{} out/{}.done"' >jobs.toml
			filch wait $(filch submit --file jobs.toml) >&2`,
		baseline: `xargs -P2 -I{} sh -c 'echo {} >out/{}' <words; xargs -P2 -I{} mv out/{} out/{}.done <words`},

	// The HTTP API
	{name: "api-commands", size: 200, input: words,
		filch: api + `job=$(jq -Rn '{anywhere: true, commands: [inputs | {argv: ["/bin/echo", .]}]}' words | api jobs -d @- | jq -r .id)
			until api "jobs/$job/wait" -X POST | jq -e .ended >/dev/null; do :; done
			page='{"after": 0, "over": false}'
			until jq -e .over <<<"$page" >/dev/null; do
				page=$(api "jobs/$job/outputs?after=$(jq .after <<<"$page")"); jq -j '.outputs[]?.stdout | @base64d' <<<"$page"
			done | sort`,
		baseline: `xargs -P2 -n1 /bin/echo <words | sort`},
	{name: "api-clients", size: 100, input: words,
		filch: api + `jq -Rr --arg dir "$PWD" '{dir: $dir, commands: [{argv: ["/bin/mkdir", "out/" + .]}]} | tojson | @json |
					"next\nfail\nunix-socket = \(env.FILCH_SOCKET)\nurl = http://filch/v1/jobs\ndata = \(.)"' words |
				tail -n +2 | curl -sS --parallel --parallel-immediate --parallel-max 50 --config - | jq -r .id | xargs filch wait >&2`,
		baseline: `xargs -P2 -I{} /bin/mkdir out/{} <words`},
	{name: "api-pages", size: 5000, input: words,
		filch: api + `job=$(jq -Rn '{anywhere: true, at: "2100-01-01T00:00:00Z", commands: [inputs | {argv: ["echo", .]}]}' words | api jobs -d @- | jq -r .id)
			for from in $(seq 0 1000 $((N - 1))); do api "jobs/$job?limit=1000&from=$from"; done | jq -r '.page[].runs'`,
		baseline: `jq -Rn '{commands: [inputs | {argv: ["echo", .]}]}' words | jq -r '.commands[].argv | join(" ")'`},
	{name: "api-watchers", size: 100, // N clients stay connected until each has seen the members
		filch:    watchers(`socket.socket(socket.AF_UNIX)`, `client.connect(os.environ["FILCH_SOCKET"]); client.sendall(b"GET /v1/watch HTTP/1.0\r\n\r\n")`),
		baseline: watchers(`socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)`, `client.bind(""); client.sendto(b"synced\n", client.getsockname())`)},

	// Python
	python("python-map", 2000, words, `print(list(pool.map(str.upper, words())))`, ""),
	python("python-chain", 200, nil,
		`print(functools.reduce(lambda future, i: pool.submit(mix, future, i), range(N), SEED).result())`,
		`print(functools.reduce(lambda value, i: pool.submit(mix, value, i).result(), range(N), SEED))`),
	python("python-funnel", 1500, words,
		`print(pool.submit(sorted, [pool.submit(str.upper, word) for word in words()]).result())`,
		`print(pool.submit(sorted, list(pool.map(str.upper, words()))).result())`),
	python("python-large-value", 4000, longLine, `print(pool.submit(str.upper, open("line").read()).result())`, ""),
	python("python-files", 20, flatDirectory(1), `list(pool.map(shutil.copy, ["in/" + word for word in words()], ["out"] * N))`, ""),

	// Go
	golang("map", 10_000),
	golang("map-slices", 100),
	golang("callers", 2000),
	golang("chain", 500),
	golang("deep-recursion", 5000),
	golang("wide-recursion", 500),
	golang("queue", 3000),
	golang("file", 10_000),
	golang("fork", 30_000),
}

// writeJobLog begins a script. It writes a job log in which all words but every thousandth have succeeded.
const writeJobLog = `awk -v OFS='\t' 'NR == 1 { print "Seq\tHost\tStarttime\tJobRuntime\tSend\tReceive\tExitval\tSignal\tCommand" }
	NR % 1000 { print NR, ":", 1700000000, 0.001, 0, 0, 0, 0, "/bin/echo " $0 }' words >log
`

// resumableScript begins a script. It writes a program that fails after saving a file for each word, unless these exist.
const resumableScript = `echo 'test -d out/state || { mkdir out/state; split -l1 -a4 words out/state/; exit 1; }; cat out/state/*' >resumable.sh
`

// watchers returns a script that creates N sockets with one Python expression, and asks for events with a statement about
// each client. It then prints how many have received the event "synced".
func watchers(create, ask string) string {
	return `ulimit -n "$(ulimit -Hn)"; python3 - <<'END'
import os, socket
clients = [` + create + ` for _ in range(int(os.environ["N"]))]
for client in clients: ` + ask + `
print(sum(any("synced" in line for line in client.makefile()) for client in clients))
END`
}

// api begins a script. It defines a function that requests a route of n0, and passes its other arguments to curl.
const api = `api() { curl -sS --fail-with-body --unix-socket "$FILCH_SOCKET" "http://filch/v1/$1" "${@:2}"; }
`

// python returns a row that runs a statement with pool as a filch.Executor on n1. Its baseline has a process pool, and
// runs the same statement unless another is given.
func python(name string, size int, in input, statement, baselineStatement string) row {
	script := func(pool, statement string) string {
		return `cat >script.py <<'END'
import concurrent.futures, functools, os, shutil
N, SEED = int(os.environ["N"]), int(os.environ["SEED"])
def words(): return open("words").read().split()
def mix(a, b): return (31 * a + b) % 1000003
with ` + pool + ` as pool: ` + statement + "\nEND\n"
	}
	return row{name: name, size: size, input: in,
		filch:    script(`__import__("filch").Executor(2, on=["n1"])`, statement) + "filch python script.py",
		baseline: script("concurrent.futures.ProcessPoolExecutor(2)", cmp.Or(baselineStatement, statement)) + "python3 script.py"}
}

// golang returns the row for a case of the program in the directory calls, which starts its own nodes.
func golang(name string, size int) row {
	return row{name: "go-" + name, size: size, cluster: noNodes, filch: "calls filch " + name, baseline: "calls baseline " + name}
}
