package report

import (
	"fmt"
	"time"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/steal/internal/proto"
)

// A Story is a node's knowledge about one task. The home node knows most. A node that holds the task, or held it
// recently, knows where it sent the task and which peers refused it.
type Story struct {
	Job      proto.JobID
	Index    uint64
	Home     bool   // this node is the job's home node and still remembers the job
	State    string // the task's state: "queued", "held" or "committed" on the home node, and otherwise "unknown"
	Lines    []Line // the task's events, in order
	Older    uint64 // number of the job's events that have been discarded
	Attempts []Live // the attempts that are started or granted and have not ended
	Refusals []RefusalCount
	Waits    []string // reasons why the task is not running now
	// Failures counts the task's failed attempts, which are limited by its retries. Losses counts attempts that were
	// lost with their node, which are limited by Terms.CrashLimit. Blamed counts failures that were attributed to the
	// node instead of the task.
	Failures, Losses, Blamed int
	Suspect                  bool // the task was lost with a holder and may have started, so it is granted alone
}

// A Line is one event that concerns some tasks of a job.
type Line struct {
	At      time.Duration // when the event happened, on the clock that is passed to Step
	What    string        // the kind of event, such as "granted to"
	Span    proto.Span    // the tasks concerned
	Attempt proto.Attempt
	Peer    proto.PeerID
	Why     string
	Choice  Choice     // the estimates behind the placement; set for a grant to a peer
	Ended   task.State // state of the task's outcome; 0 for other events
}

// A Choice holds the estimates that determined where a task was placed.
type Choice struct {
	Level    uint8         // distance of the peer; smaller is nearer
	Here     time.Duration // the wait until the last queued task would start locally
	Queue    time.Duration // wait for a free core at the peer
	Transfer time.Duration // time to send the grant and the task's description
	Task     time.Duration // run time of the task
	Return   time.Duration // time to return the outcome
	Age      time.Duration // age of the peer's offer
}

// There returns the expected delay until the task starts at the peer.
func (c *Choice) There() time.Duration { return c.Queue + c.Transfer }

// String formats the choice for display.
func (c Choice) String() string {
	round := func(d time.Duration) time.Duration { return d.Round(time.Microsecond) }
	if c.There() == 0 {
		return fmt.Sprintf("a task takes %v", round(c.Task)) // the task started locally
	}
	return fmt.Sprintf("a task takes %v; here it starts in %v, there in %v (queue %v, transfer %v), return %v; level %d, its offer was %v old",
		round(c.Task), round(c.Here), round(c.There()), round(c.Queue), round(c.Transfer), round(c.Return), c.Level, round(c.Age))
}

// A Live is an attempt that has been started or granted and has not ended.
type Live struct {
	Peer    proto.PeerID // the holder; empty if unknown because the grant predates a restart
	Attempt proto.Attempt
	State   string       // the attempt's state, such as "granted" or "started"; on a holder, the local state of the task
	To      proto.PeerID // the peer to which the task was sub-granted, if known
}

// A RefusalCount counts how often a peer was denied tasks of a job, or refused them itself.
type RefusalCount struct {
	Peer   proto.PeerID // the peer; empty in the entry that sums up the peers beyond MaxRefusalKeys
	Reason string
	Tasks  uint64 // the tasks refused: ten refusals of a hundred tasks count as a thousand
	Times  uint64 // number of refusals
}

// StoryLines returns a story as lines of text.
func StoryLines(s *Story) (lines []string) {
	if !s.Home && len(s.Attempts)+len(s.Lines)+len(s.Refusals) == 0 {
		return []string{fmt.Sprintf("%v is not known here", s.Job)}
	}
	say := func(format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) }
	if s.Older > 0 {
		say("%d older events of the job are no longer stored", s.Older)
	}
	for _, l := range s.Lines {
		text := fmt.Sprintf("%10.3fs attempt %d.%d %s %s (%v) %s", l.At.Seconds(), l.Attempt.Incarnation, l.Attempt.N, l.What, l.Peer, l.Span, l.Why)
		if l.Choice != (Choice{}) {
			text += "; " + l.Choice.String()
		}
		lines = append(lines, text)
	}
	if s.Home {
		say("now %s", s.State)
	}
	if s.Failures+s.Losses+s.Blamed > 0 || s.Suspect {
		say("failed attempts: %d; attempts lost because their node was lost: %d; failures caused by a node rather than by the task: %d; the task may have crashed a node: %v", s.Failures, s.Losses, s.Blamed, s.Suspect)
	}
	for _, a := range s.Attempts {
		to := ""
		if a.To != "" {
			to = ", lent on to " + string(a.To)
		}
		say("node %q has the task as attempt %d.%d: %s%s", a.Peer, a.Attempt.Incarnation, a.Attempt.N, a.State, to)
	}
	for _, w := range s.Waits {
		say("waits: %s", w)
	}
	for _, r := range s.Refusals {
		say("node %s refused the task %d times: %s", r.Peer, r.Times, r.Reason)
	}
	return lines
}
