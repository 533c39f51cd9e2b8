//go:build system

package main

import (
	"strings"
	"testing"
)

// These tests check that a run executes its commands where, when and on what its user meant, or refuses.

// A meaningCase is a shell script, its sorted lines of output, and a part of its standard error.
type meaningCase struct{ script, want, says string }

func checkMeaning(t *testing.T, home *upProcess, cases []meaningCase) {
	t.Helper()
	for _, c := range cases {
		out, errs, _ := finish(t, home.scriptBeside(t, t.TempDir(), c.script))
		if got := sortedLines(out); got != c.want || !strings.Contains(errs, c.says) {
			t.Errorf("%s\nprints %q, want %q and the message %q: %s", c.script, got, c.want, c.says, errs)
		}
	}
}

// TestRetryFailedRepeatsATaskAsItRanOrRefuses tries the task's directory, its input and its machine.
func TestRetryFailedRepeatsATaskAsItRanOrRefuses(t *testing.T) {
	const (
		run   = `filch run --joblog log `
		fails = ` 'basename $PWD; false' >/dev/null `
		retry = `; filch run --joblog log --retry-failed `
		code  = `; echo $?`
	)
	checkMeaning(t, borrowCluster(t)[0], []meaningCase{
		{script: run + `--workdir {}` + fails + `::: a b` + retry, want: "a,b"},
		{script: run + `--workdir {}` + fails + `::: a b` + retry + `--carry --on n1`, want: "a,b"},
		{script: `mkdir a; cd a; ` + run + fails + `::: 1; cd ..; cp a/log log` + retry, want: "a"},
		{script: `mkdir a b; ` + run + `--workdir a` + fails + `::: 1` + retry + `--workdir b` + code, want: "255", says: "omit --workdir"},
		{script: `mkdir a; ` + run + `--workdir a` + fails + `::: 1; rmdir a` + retry + code, want: "255", says: "no longer exists"},
		{script: `seq 2 | ` + run + `--pipe` + fails + retry + code, want: "255", says: "--resume-failed"},
		{script: `seq 2 >in; ` + run + `--pipe-part -a in` + fails + retry + code, want: "255", says: "--resume-failed"},
		{script: run + `--each` + fails + retry + code, want: "255", says: "--on n0 --on n1"},
		{script: run + `--anywhere` + fails + `::: 1` + retry + `--anywhere` + code, want: "255", says: "--resume-failed"},
		{script: run + `--anywhere --on n1 'echo {}; false' ::: x` + retry + code + retry + `--anywhere --on n1`, want: "255,x,x", says: "--anywhere --on n1"},
		{script: `echo 'echo $A; false' >s.sh; A=1 ` + run + `sh s.sh ::: 1` + retry + code + `; export A=2` + retry, want: "1,2,255", says: "the variable A"},
		{script: `A=1 ` + run + `'echo "<$A>"; false' ::: 1` + retry + `--env A=`, want: "<1>,<>"},
		{script: `export XDG_CACHE_HOME=$PWD; ` + run + fails + `::: 1; sed -i '/^"environment"/d' filch/failed-tasks/*` + retry + code, want: "255", says: "no record of the variables"},
		{script: run + `--env A=1` + fails + `::: 1` + retry + code, want: "255", says: "--env A="},
		{script: `printf '1\t:\t1.0\t1.0\t0\t0\t1\t0\techo foreign\n' >log` + retry + code + retry + `--workdir .`, want: "255,foreign", says: "--workdir ."},
	})
}

// TestEachObeysOrRefusesEveryLimit checks that -j limits the nodes, and that no node gets a command with an ignored limit.
func TestEachObeysOrRefusesEveryLimit(t *testing.T) {
	const alone = ` "mkdir $PWD/busy && sleep 0.3 && rmdir $PWD/busy"`
	cases := []meaningCase{
		{script: `filch run --each -j1 --halt now,fail=1 "echo x >>$PWD/ran; sleep 0.3; false"; cat ran`, want: "x"},
		{script: `filch wait $(filch submit --each -j1` + alone + `) >/dev/null; echo $?`, want: "0"},
		{script: `filch wait $(filch run --detach --each -P1` + alone + `) >/dev/null; echo $?`, want: "0"},
		{script: `filch submit -j1 true || echo refused`, want: "refused", says: "--max-running"},
		{script: `filch run --nonall echo hi; echo $?; filch run --local --nonall echo hi`, want: "255,hi", says: "--each"},
		{script: `filch run --detach --load 2 true ::: a; echo $?`, want: "255", says: "--load"},
	}
	for flags, verbs := range map[string][]string{
		"--timeout 200%": {"run"}, "--sshlogin :": {"run"}, "--ssh-delay 1": {"run"}, "--jobs 50%": {"run", "submit"},
		"--prefer a=b": {"run"}, "--spread rack": {"submit"}, "--cut-off stop": {"submit"}, "--yield requeue": {"run"}, "--crash-limit 2": {"run"},
		"--no-run-if-empty": {"run", "submit"}, "--env UNSET_HERE": {"run", "submit"}, "--avoid role=production": {"run", "submit"},
	} {
		for _, verb := range verbs {
			cases = append(cases, meaningCase{"filch " + verb + " --each " + flags + " echo ran || echo refused", "refused", strings.Fields(flags)[0]})
		}
	}
	checkMeaning(t, borrowCluster(t)[0], cases)
}

// TestATaskKeepsItsDirectoryAndItsFiles checks --workdir on other nodes, unshared places, --results and --transferfile.
func TestATaskKeepsItsDirectoryAndItsFiles(t *testing.T) {
	// Each process finds its own directory behind the link, as each machine finds its own /tmp.
	const places = `mkdir job shared; ln -s /proc/self own; cd job; `
	checkMeaning(t, borrowCluster(t)[0], []meaningCase{
		{script: `filch run --carry --on n1 --workdir {} 'basename "$PWD" >made #' ::: a 'b c' $PWD/d; cat */made`, want: "a,b c,d"},
		{script: `FILCH_VIEW=folder filch run --carry --on n1 --workdir $PWD/{} 'echo {} >made' ::: a; cat a/made`, want: "a"},
		{script: places + `filch run --on n1 echo ::: ../own/x; echo $?`, want: "1", says: "does not share"},
		{script: places + `filch wait $(filch submit --on n1 echo ::: a ../own/b) >/dev/null || echo failed`, want: "failed"},
		{script: places + `filch run --on n1 'echo {} >../shared/x 2>/dev/null' ::: a; cat ../shared/x`, want: "a"},
		{script: places + `filch run -j1 -o json 'sleep 0.2; : {}' ::: $(seq -f ../own/%g 5) | grep -c '"host":":"'`, want: "5"},
		{script: `filch run --results {/}.out echo ::: a/x b/x; echo $?; ls`, want: "255", says: "tasks 1 and 2"},
		{script: `filch submit --results {/}.out echo ::: a/x b/x || echo refused`, want: "refused", says: "tasks 1 and 2"},
		{script: `touch a; filch run --transferfile {} echo ::: a b; echo $?`, want: "1,a", says: `"b", does not exist`},
		{script: `seq 9 | filch run --pipe --halt now,fail=10% cat; echo $?`, want: "255", says: "--total-jobs"},
	})
}

// TestANodeListsItsOwnCordonAtOnce asks sooner than the node reports its load to gossip.
func TestANodeListsItsOwnCordonAtOnce(t *testing.T) {
	const count = `$(filch nodes | grep -c cordoned)`
	script := `filch cordon >/dev/null; first=` + count + `; filch uncordon >/dev/null; echo "$first then ` + count + `"`
	checkMeaning(t, startCluster(t, 1)[0], []meaningCase{{script: script, want: "1 then 0"}})
}
