package machines

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// A Refusal says why a machine is left as it is, and what to do.
type Refusal string

func (r Refusal) Error() string { return string(r) }

func refuse(format string, args ...any) error { return Refusal(fmt.Sprintf(format, args...)) }

// OtherCluster returns the error of a machine with a node of another cluster, or of one that it cannot name.
func (f Facts) OtherCluster() error {
	if f["added"] != "" {
		return refuse("was added to another cluster: \"filch remove\" takes it out of that one")
	}
	return refuse("a node of another cluster runs there: end it first with \"filch leave\", and delete its data directory")
}

// spare is how much of a disk stays free, beside the binary, for what the node writes at first.
const spare = 64 << 20

// An Addition is what "filch add" does with a machine.
type Addition struct {
	Member bool // its node is in the cluster: nothing is to do
	Ask    bool // whether its node is in the cluster has to be asked
	Copy   bool // it needs a binary
}

// Suits returns why a machine cannot have a node; nil: it can.
func (f Facts) Suits() error {
	switch os := f["os"]; {
	case os == "Darwin":
		return refuse("is a Mac, where filch cannot install itself yet: install it there with Go, and run \"filch up --accept exec --join-file -\" with what \"filch join-string\" prints here")
	case strings.HasSuffix(os, "BSD") || os == "DragonFly":
		return refuse("runs %s: filch runs commands of other machines on Linux only", os)
	case os != "Linux":
		return refuse("runs %s: filch can be added on Linux only", os)
	}
	_, err := f.Arch()
	return err
}

// Addition decides what is to do so that the machine is a member and accepts commands. own is the release that it may get, and member reports whether
// a node is one, by its ID.
func (f Facts) Addition(own Release, member func(id string) bool) (a Addition, err error) {
	if err := f.Suits(); err != nil {
		return a, err
	}
	if n, ok := f.Node(); ok {
		switch {
		case !member(n.ID):
			return Addition{Ask: true}, nil
		case slices.Contains(n.Kinds, "exec"):
			return Addition{Member: true}, nil
		case f["added"] == "":
			return a, refuse("is a member and runs no commands of others: restart its node with --accept exec")
		}
	}
	switch {
	case f["silent"] != "" && f["added"] == "":
		return a, refuse("a node has its socket at %s and does not answer: end it, and add the machine again", f["silent"])
	case f["machinewide"] != "":
		return a, refuse("has a node of the whole machine, which %s may not ask: add it as root, or as a user with sudo", f["user"])
	case f["unit"] != "":
		return a, refuse("has a service that is not from \"filch add\", and does not run: start it there, or delete %s", f["unit"])
	case f["closed"] != "":
		return a, refuse("%s may not write to %s: add it as another user, or make that writable", f["user"], f["closed"])
	}
	has, works := f.Release()
	order, known := has.Compare(own)
	older := f["added"] == "" && !(known && order >= 0) // an added machine keeps its release until it is upgraded
	return Addition{Copy: !works || older}, nil
}

// Room returns an error if the disk has no room for a binary of so many bytes, and the one before it.
func (f Facts) Room(size int64) error {
	if _, have := f.Release(); have {
		size *= 2
	}
	if free := f.free(); free >= 0 && free < size+spare {
		return refuse("has %d MB free and needs %d for filch: make room below %s", free>>20, (size+spare)>>20, strings.Fields(f["room"])[0])
	}
	return nil
}

// An Upgrade is what "filch upgrade" does with a machine.
type Upgrade struct{ Current bool } // it has this release: nothing is to do

// Upgrade decides whether the machine gets the release own, a binary with the given SHA-256. force replaces a newer release, too.
func (f Facts) Upgrade(own Release, sum string, force bool) (u Upgrade, err error) {
	if err := f.Suits(); err != nil {
		return u, err
	}
	if f["added"] == "" {
		return u, refuse("was not added with \"filch add\": upgrade it the way it was installed")
	}
	if _, ok := f.Node(); !ok {
		return u, refuse("its node does not answer: \"filch add\" mends it")
	}
	if sum != "" && f.Sum() == sum {
		return Upgrade{Current: true}, nil
	}
	if has, ok := f.Release(); ok && !force {
		if order, known := has.Compare(own); known && order > 0 {
			return u, refuse("has a newer release, %v, and this one is %v: --force replaces it", has, own)
		}
	}
	return u, nil
}

// A Removal is what "filch remove" does with a machine before it ends the node.
type Removal struct {
	Drain bool // commands that run there may finish
}

// Removal decides whether the machine can go. jobs are those of its node, as that lists them. force drops them; the node is still drained,
// unless that would wait for a job that is dropped.
func (f Facts) Removal(jobs string, force bool) (r Removal, err error) {
	if f["added"] == "" {
		return r, refuse("was not added with \"filch add\": remove it the way it was installed")
	}
	n, answers := f.Node()
	open, ended, err := jobsOnlyThere(jobs)
	switch {
	case force:
		return Removal{Drain: answers && err == nil && len(open) == 0}, nil
	case !answers:
		return r, refuse("its node does not answer, and jobs may exist only there: \"filch add\" mends it, --force removes it as it is")
	case err != nil:
		return r, refuse("its node does not list its jobs: --force removes it nevertheless")
	case len(open) > 0:
		return r, refuse("jobs that are not done exist only there (%d): \"filch wait %s/%s\" waits for one, --force drops them", len(open), n.Name, open[0])
	case len(ended) > 0:
		return r, refuse("results of jobs exist only there (%d): save them, as with \"filch logs %s/%s\" or \"filch fetch\", and then use --force",
			len(ended), n.Name, ended[0])
	}
	return Removal{Drain: true}, nil
}

// jobsOnlyThere returns the short names of the jobs in the output of "filch jobs -o json" that no other node has taken over.
func jobsOnlyThere(jobs string) (open, ended []string, err error) {
	var all []struct {
		ID    string `json:"id"`
		State string `json:"state"`
	}
	if err := json.Unmarshal([]byte(jobs), &all); err != nil {
		return nil, nil, err
	}
	for _, j := range all {
		name := j.ID[strings.LastIndexByte(j.ID, '/')+1:]
		switch j.State {
		case "moved", "lost":
		case "done", "failed", "cancelled":
			ended = append(ended, name)
		default:
			open = append(open, name)
		}
	}
	return open, ended, nil
}
