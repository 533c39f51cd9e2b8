// Package topology describes a machine: which CPUs a process may use, which caches and memory they share, and how much
// CPU time the process is granted. It also measures the distance between any two places in a cluster.
//
// Read examines the live system. ReadRoot and ReadFS apply the same code to a copy of another machine's /sys and /proc.
// Package machine defines the types and documents which files are read and how. Programs that only need the live system
// can import machine directly, because the archive support in ReadRoot brings cgo into a program.
package topology

import (
	"io/fs"

	"github.com/filchsched/filch/topology/machine"
)

// A Topology describes one machine.
type Topology = machine.Topology

// A CPU is one logical processor that the process may use.
type CPU = machine.CPU

// A Package is one processor socket.
type Package = machine.Package

// A Node is one NUMA node: memory, with or without CPUs.
type Node = machine.Node

// A Cache is one cache of the machine.
type Cache = machine.Cache

// A CacheGroup summarises a machine's caches of identical shape.
type CacheGroup = machine.CacheGroup

// Limits list the CPUs that the process may not use, by reason.
type Limits = machine.Limits

// A KindSummary counts the cores of one kind.
type KindSummary = machine.KindSummary

// A CoreKind is the class of a core in a hybrid processor.
type CoreKind = machine.CoreKind

// These are the kinds of core. On a machine with equal cores, every core is KindUniform.
const (
	KindUniform     = machine.KindUniform     // all cores of the machine are alike
	KindPerformance = machine.KindPerformance // the fastest cores of a hybrid machine
	KindEfficiency  = machine.KindEfficiency  // slower, power-saving cores
	KindLowPower    = machine.KindLowPower    // the slowest cores, if there are three or more kinds
)

// A CacheType distinguishes data, instruction and unified caches.
type CacheType = machine.CacheType

// These are the types of CPU cache.
const (
	CacheUnified     = machine.CacheUnified     // the cache holds data and instructions
	CacheData        = machine.CacheData        // the cache holds only data
	CacheInstruction = machine.CacheInstruction // the cache holds only instructions
)

// A Level is the distance between two places. Smaller levels are nearer.
type Level = machine.Level

// These are the distances between two places, from the nearest to the farthest.
const (
	LevelSelf   = machine.LevelSelf   // both places are the same
	LevelCore   = machine.LevelCore   // hardware threads (SMT siblings) of one core
	LevelLLC    = machine.LevelLLC    // cores behind one last-level cache
	LevelNUMA   = machine.LevelNUMA   // CPUs of one NUMA node
	LevelSocket = machine.LevelSocket // CPUs in one processor socket
	LevelHost   = machine.LevelHost   // any two places on one machine
	LevelRack   = machine.LevelRack   // machines in one rack
	LevelZone   = machine.LevelZone   // machines in one zone
	LevelRemote = machine.LevelRemote // machines that are not known to share a rack or zone

	NumLevels = machine.NumLevels // the number of levels
)

// DefaultWidth is the width of the output of Topology.Draw, in characters, for a terminal of unknown width.
const DefaultWidth = machine.DefaultWidth

// A Place is where something runs in a cluster.
type Place = machine.Place

// ErrNoMachine is returned if the files in sys and proc describe no CPU.
var ErrNoMachine = machine.ErrNoMachine

// ErrNoCPU is returned if the process's cpuset grants none of the machine's CPUs.
var ErrNoCPU = machine.ErrNoCPU

// Read describes the part of the current machine that this process may use. It always returns a usable Topology. If the
// machine cannot be read, it returns the error along with a single package that has as many CPUs as the Go runtime
// counts.
func Read() (*Topology, error) { return machine.Read() }

// ReadFS reads a machine from the sys and proc directories of fsys. Any file may be missing. It returns ErrNoMachine if
// no CPU is described, and ErrNoCPU if none is usable.
//
// A CPU is usable if it is online, described, and allowed by the cpuset of the process in /proc/self.
func ReadFS(fsys fs.FS) (*Topology, error) { return machine.ReadFS(fsys) }

// WorkersNow returns the current value of Topology.Workers for this machine, or 0 if it cannot be read. It is cheap
// enough to call once per second.
func WorkersNow() int { return machine.WorkersNow() }

// Distance returns how near two places are.
func Distance(a, b Place) Level { return machine.Distance(a, b) }

// ParseLevel returns the level with the given name. It is the inverse of Level.String.
func ParseLevel(name string) (Level, error) { return machine.ParseLevel(name) }

// FormatList formats numbers in the kernel's list format, such as "0-3,8".
func FormatList(ns []int) string { return machine.FormatList(ns) }
