package control

import (
	"encoding/json"
	"net"
	"slices"
	"strings"
	"time"
)

// Version is the version of the API, the first part of its paths.
const Version = "v1"

// States of a member.
const (
	StateAlive   = "alive"   // answers
	StateSuspect = "suspect" // did not answer lately; others are being asked
	StateLeft    = "left"    // left the cluster by itself
	StateFailed  = "failed"  // gone without a notice
)

// Member is what the asked node knows of one member of its cluster, itself
// included. Readers treat it as read-only.
type Member struct {
	Name   string            `json:"name"` // for display; two members may have the same
	ID     string            `json:"id"`   // the peer ID
	Self   bool              `json:"self"` // the node that was asked
	State  string            `json:"state"`
	Addrs  []string          `json:"addrs"` // multiaddrs that it announces
	Labels map[string]string `json:"labels"`

	// Level is its distance: host, rack, zone or remote, and self for the node
	// itself; "" while it is unknown. LevelReason is what the level was derived from.
	Level       string   `json:"level"`
	LevelReason string   `json:"level_reason"`
	RTTSeconds  *float64 `json:"rtt_seconds"` // null where it is unknown

	// From its announcement. Cores is 0 and Arch empty until that has arrived.
	OS          string   `json:"os"`
	Arch        string   `json:"arch"`
	Version     string   `json:"version"`
	Cores       int      `json:"cores"`
	MemoryBytes int64    `json:"memory_bytes"`
	Kinds       []string `json:"kinds"`         // of tasks that it runs
	Has         []string `json:"has,omitempty"` // other resources: gpu=0-1 are devices, licence=3 is an amount
	// Conflict is why this member and the asked node cannot take tasks from each other: their releases are too far apart.
	Conflict string `json:"conflict,omitempty"`

	Cordoned bool `json:"cordoned,omitempty"` // it starts nothing
	Working  bool `json:"working,omitempty"`  // jobs or runs have it as their home, and have not ended

	// The latest load that it announced, and how old that is; null without any.
	FreeCores  *int     `json:"free_cores"`
	Load       *Load    `json:"load"`
	AgeSeconds *float64 `json:"age_seconds"`

	// Gauges is in the answer to GET /v1/nodes only; null: none has arrived, or the member is of an earlier release. Of a member that is
	// gone it is the last one.
	Gauges *Gauges `json:"gauges,omitempty"`
	// Gone is since when the member has failed or left; null while it is present.
	Gone *time.Time `json:"gone,omitempty"`
}

// Gauges is what a member announces of its machine. It announces them anew when they change notably, so old ones are still about right.
type Gauges struct {
	AgeSeconds float64 `json:"age_seconds"` // since they were measured
	// Busy is how much of its cores tasks held, in percent, for up to 30 steps of StepSeconds. The last one is the present.
	Busy        []int   `json:"busy_percent"`
	StepSeconds float64 `json:"step_seconds"`

	CPUPercent      *int  `json:"cpu_percent,omitempty"`       // of all CPUs, by whatever runs there; null: not known
	MemoryBytes     int64 `json:"memory_bytes,omitempty"`      // in use by whatever runs there; 0: not known
	MemoryFreeBytes int64 `json:"memory_free_bytes,omitempty"` // that commands can still get

	// Of the fuller one of the disks for its data directory and for temporary files. DiskSizeBytes is 0 if neither is known.
	DiskFreeBytes   int64    `json:"disk_free_bytes"`
	DiskSizeBytes   int64    `json:"disk_size_bytes"`
	DiskFullSeconds *float64 `json:"disk_full_seconds,omitempty"` // until it is full, at the pace of the last minutes; null: not within a day
	DiskFilling     bool     `json:"disk_filling,omitempty"`      // less than 5 % and 20 GiB are free, or it is full within six hours

	Devices []HeldDevice `json:"devices,omitempty"` // the first 64 of those in Member.Has

	// Speed compares it with the median of the other members that ran tasks of the same jobs: at 0.5 they take twice as long there.
	// Null: not known. Slow: they take at least 1.5 times as long, and chance does not explain it.
	Speed *float64 `json:"speed,omitempty"`
	Slow  bool     `json:"slow,omitempty"`

	OpenJobs   int `json:"open_jobs,omitempty"`   // jobs and runs that have it as their home, and have not ended
	FailedJobs int `json:"failed_jobs,omitempty"` // those with a task that failed in the last day
}

// A HeldDevice is a GPU, or another thing with an index, and its holder. GET /v1/activity has the task.
type HeldDevice struct {
	Name string `json:"name"` // such as gpu=0
	Held bool   `json:"held"` // by a task of that node
	// Job is the name of the job, or what it runs; For is its tenant, or else its user. Both have at most 24 bytes. "": not announced.
	Job string `json:"job,omitempty"`
	For string `json:"for,omitempty"`
}

// Load is how busy a member is, by its own announcement.
type Load struct {
	QueuedCoreSeconds float64 `json:"queued_core_seconds"` // of waiting tasks
	Surplus           bool    `json:"surplus"`             // it has more tasks than it can start soon
	Starved           bool    `json:"starved"`             // it has free cores and no waiting task
}

// Members is the answer to GET /v1/nodes.
type Members struct {
	Nodes []Member `json:"nodes"` // by name, then ID
}

// Node describes the asked node: the answer to GET /v1/node.
type Node struct {
	ID          string            `json:"id"`
	Name        string            `json:"name"`
	Cluster     string            `json:"cluster"` // its public name; "" for a node on its own
	Ready       bool              `json:"ready"`   // it listens and answers
	Joined      bool              `json:"joined"`  // it has reached a member, or had none to reach
	Leaving     bool              `json:"leaving"`
	Listen      []string          `json:"listen"` // HOST:PORT where others reach it; empty: it only dials
	Addrs       []string          `json:"addrs"`  // the same as multiaddrs
	Labels      map[string]string `json:"labels"`
	Workers     int               `json:"workers"`
	MemoryBytes int64             `json:"memory_bytes"`
	Has         []string          `json:"has"` // as Member.Has; null: an earlier release, which knows no needs but cores and memory
	Kinds       []string          `json:"kinds"`
	WebAssembly bool              `json:"webassembly,omitempty"` // it knows which commands are WebAssembly programs; false: an earlier release
	RunsAs      string            `json:"runs_as,omitempty"`     // the user that runs other members' commands, or "their submitters"
	Incarnation uint64            `json:"incarnation"`           // of its starts
	DataDir     string            `json:"data_dir"`              // "" for a node without a disk
	Socket      string            `json:"socket"`                // "" for a node without one
	PID         int               `json:"pid"`
	Version     string            `json:"version"`
	Started     time.Time         `json:"started"`
	MDNS        bool              `json:"mdns"`
	Problems    []string          `json:"problems"` // recent problems, for doctor; never null
	// DrainTimeoutSeconds bounds how long the node takes to end.
	DrainTimeoutSeconds float64 `json:"drain_timeout_seconds"`
}

// Limits is the answer to POST /v1/limits: what a command with limits printed that the node ran to see whether the kernel enforces them.
type Limits struct {
	Printed string `json:"printed"`
	Failed  string `json:"failed,omitempty"` // why it did not run; "" if it did
	Memory  string `json:"memory,omitempty"` // why there is no limit; "" if there is one, or if that is unknown
	CPU     string `json:"cpu,omitempty"`    // the same
}

// JoinString is the answer to GET /v1/join-string. It contains the secret.
type JoinString struct {
	JoinString string `json:"join_string"`
	Cluster    string `json:"cluster"`
	Addrs      int    `json:"addrs"` // the number of addresses in it; with none, mDNS has to find the node
}

// Left is the answer to POST /v1/leave.
type Left struct {
	Left bool `json:"left"`
}

// Kinds of events.
const (
	EventPresent = "present" // one for each present member, at the beginning of a stream
	EventSynced  = "synced"  // after the last EventPresent; changes follow
	EventChanged = "changed" // a member is new or has changed
	EventGone    = "gone"    // a member is forgotten
	EventBeat    = "beat"    // nothing has changed; shows that the connection lives
	EventLost    = "lost"    // the watcher fell behind, or the node ends: the stream is over
)

// Event is one line of GET /v1/watch.
type Event struct {
	Kind   string    `json:"kind"`
	Time   time.Time `json:"time"`
	Node   *Member   `json:"node,omitempty"`
	Reason string    `json:"reason,omitempty"` // of lost
}

// Reasons of errors: stable words for programs.
const (
	ReasonNotFound     = "not_found"
	ReasonMethod       = "method_not_allowed"
	ReasonBadRequest   = "bad_request"
	ReasonTooLarge     = "too_large"
	ReasonUnauthorized = "unauthorized"
	ReasonForbidden    = "forbidden"
	ReasonBusy         = "busy"
	ReasonSolo         = "solo"
	ReasonLeaving      = "leaving"
	ReasonUnreachable  = "unreachable" // another node is needed for the answer and cannot be reached
	ReasonNobodyFits   = "nobody_fits" // no known member could take the job
	ReasonRefused      = "refused"     // it could be done, and should not
	ReasonInternal     = "internal"
)

// Error is a refusal as it is sent: the problem, a stable word for it, and what to
// do. It implements error.
type Error struct {
	Status  int    `json:"-"` // of HTTP
	Message string `json:"error"`
	Reason  string `json:"reason"`
	Hint    string `json:"hint,omitempty"`
}

// Error returns the message and the hint.
func (e *Error) Error() string {
	if e.Hint == "" {
		return e.Message
	}
	return e.Message + ": " + e.Hint
}

func marshal(v any) ([]byte, error) {
	b, err := json.Marshal(v)
	return append(b, '\n'), err
}

// HostPorts returns multiaddrs of a node as HOST:PORT, each once, in their order: of
// /ip4/10.0.0.1/udp/7447/quic-v1 it is 10.0.0.1:7447. It leaves out addresses without such a form.
func HostPorts(addrs []string) []string {
	all := []string{}
	for _, a := range addrs {
		part := strings.Split(a, "/")
		const host, port = 2, 4 // of "", ip4, HOST, udp, PORT
		if len(part) > port && (part[port-1] == "udp" || part[port-1] == "tcp") {
			if at := net.JoinHostPort(part[host], part[port]); !slices.Contains(all, at) {
				all = append(all, at)
			}
		}
	}
	return all
}
