package plan

import (
	"cmp"
	"slices"
	"time"

	"github.com/filchsched/filch/steal/internal/proto"
)

// This file plans where the tasks of an iterative job run, such as k-means, which calls one function for the same
// shards again and again with a barrier in between. A task stays on the node that ran it in the previous round, because that
// node has its files. It moves only if the round then ends clearly sooner.
//
// Repeating the previous placement unchanged was rejected. The first round favours the nodes that are near the data, and
// thieves find the last surplus tasks of a round too late to correct that.

const (
	// maxGrowth limits a node's tasks to this multiple of those that it has finished in the previous round. It may have
	// finished few because it is slow.
	maxGrowth = 2
	// minGainDivisor makes a task move only if that saves a quarter of its run time, so that noise moves no files.
	minGainDivisor = 4
)

// A Task is the record of one task of a round.
type Task struct {
	Node proto.PeerID
	Ran  time.Duration
	// IsWarm says that the node had the task's files, so that Ran includes no transfer.
	IsWarm bool
}

// A Node is a node that can take part in the next round.
type Node struct {
	Peer  proto.PeerID
	Slots int           // how many tasks it runs at once; at least 1
	Delay time.Duration // the time for a grant to reach it, and for a result to return
}

// A share is the part of a round that is planned for one node.
type share struct {
	Node
	tasks    []uint64
	work     time.Duration
	maxTasks int
	longest  time.Duration // the run time of the longest task
	usual    time.Duration // the mean run time of its tasks in the previous round
}

func (s *share) add(task uint64, runTime time.Duration) {
	s.tasks, s.work, s.longest = append(s.tasks, task), s.work+runTime, max(s.longest, runTime)
}

// endWith returns when the node would finish if it got a further task with the given run time.
func (s *share) endWith(runTime time.Duration) time.Duration {
	return Finish{Move: s.Delay, Run: max(s.longest, runTime, (s.work+runTime)/time.Duration(s.Slots))}.Total()
}

// Round returns the sorted indexes of the tasks for each of the nodes. It leaves out the tasks of nodes that are not listed.
func Round(previous []Task, nodes []Node) [][]uint64 {
	runTimes := expectedRunTimes(previous)
	shares, byPeer := make([]*share, len(nodes)), make(map[proto.PeerID]*share)
	for k, n := range nodes {
		shares[k] = &share{Node: n}
		byPeer[n.Peer] = shares[k]
	}
	for i, t := range previous {
		if s := byPeer[t.Node]; s != nil {
			s.add(uint64(i), runTimes[i])
		}
	}
	for _, s := range shares {
		s.maxTasks = maxGrowth * max(1, len(s.tasks))
		s.usual = s.work / time.Duration(max(1, len(s.tasks)))
	}
	for range previous {
		if len(shares) < 2 || !relieveLast(shares, runTimes) {
			break
		}
	}
	plan := make([][]uint64, len(nodes))
	for k, s := range shares {
		plan[k] = slices.Sorted(slices.Values(s.tasks))
	}
	return plan
}

// expectedRunTimes returns how long each task would take again on its node. A task that may have waited for its files counts
// as no longer than the mean of the others.
func expectedRunTimes(previous []Task) []time.Duration {
	var sum, count time.Duration
	for _, t := range previous {
		if t.IsWarm {
			sum, count = sum+t.Ran, count+1
		}
	}
	runTimes := make([]time.Duration, len(previous))
	for i, t := range previous {
		runTimes[i] = t.Ran
		if !t.IsWarm && count > 0 {
			runTimes[i] = min(t.Ran, sum/count)
		}
	}
	return runTimes
}

// relieveLast moves the shortest task of the node that would finish last to the node that would finish it first. It reports
// whether that was worth it.
func relieveLast(shares []*share, runTimes []time.Duration) bool {
	var from *share
	for _, s := range shares {
		if len(s.tasks) > 0 && (from == nil || s.endWith(0) > from.endWith(0)) {
			from = s
		}
	}
	if from == nil {
		return false
	}
	task := slices.MinFunc(from.tasks, func(a, b uint64) int { return cmp.Compare(runTimes[a], runTimes[b]) })
	runTimeAt := func(s *share) time.Duration { return max(runTimes[task], s.usual) } // the node may be the slower one
	var to *share
	deadline := from.endWith(0) - runTimes[task]/time.Duration(minGainDivisor*from.Slots)
	for _, s := range shares {
		if end := s.endWith(runTimeAt(s)); s != from && len(s.tasks) < s.maxTasks && end < deadline {
			to, deadline = s, end
		}
	}
	if to == nil {
		return false
	}
	from.tasks = slices.DeleteFunc(from.tasks, func(i uint64) bool { return i == task })
	from.work -= runTimes[task]
	runTimes[task] = runTimeAt(to)
	to.add(task, runTimes[task])
	return true
}
