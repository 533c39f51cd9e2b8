package machine

import "fmt"

// A Level is the distance between two places, named after the nearest component that they share. Levels are totally
// ordered, nearest first, and stealing across a smaller Level is always cheaper. For example, two hardware threads of
// one core are at LevelCore, and two hosts in one rack are at LevelRack.
//
// The order is fixed even where hardware nests the other way round (several
// NUMA nodes behind one cache, or a node that spans several packages): the
// distance of two CPUs is the least level among all that they share.
type Level uint8

// The levels, nearest first. Their values are part of the API: they are sent over the network and index arrays of
// NumLevels elements.
const (
	LevelSelf   Level = iota // both places are the same
	LevelCore                // hardware threads (SMT siblings) of one core
	LevelLLC                 // cores behind one last-level cache
	LevelNUMA                // CPUs of one NUMA node
	LevelSocket              // CPUs in one processor socket
	LevelHost                // any two places on one machine
	LevelRack                // machines in one rack
	LevelZone                // machines in one zone
	LevelRemote              // machines that are not known to share a rack or zone

	// NumLevels is how many levels there are, for arrays indexed by Level.
	NumLevels = int(LevelRemote) + 1
)

var levelNames = [NumLevels]string{
	"self", "core", "llc", "numa", "socket", "host", "rack", "zone", "remote",
}

// String returns the level's lower-case name, or "level(n)" for an invalid level.
func (l Level) String() string {
	if int(l) < len(levelNames) {
		return levelNames[l]
	}
	return fmt.Sprintf("level(%d)", uint8(l))
}

// Valid reports whether l is one of the named levels.
func (l Level) Valid() bool { return int(l) < NumLevels }

// ParseLevel is the inverse of String. Names are lower case.
func ParseLevel(name string) (Level, error) {
	for i, n := range levelNames {
		if n == name {
			return Level(i), nil
		}
	}
	return 0, fmt.Errorf("topology: unknown level %q (want one of %v)", name, levelNames)
}

// MarshalText returns the level's name, or an error for an invalid level.
func (l Level) MarshalText() ([]byte, error) {
	if !l.Valid() {
		return nil, fmt.Errorf("topology: cannot encode %v as text: there is no such level", l)
	}
	return []byte(l.String()), nil
}

// UnmarshalText reads a level's name.
func (l *Level) UnmarshalText(text []byte) error {
	v, err := ParseLevel(string(text))
	if err != nil {
		return err
	}
	*l = v
	return nil
}

// A Place is a position in a cluster: a CPU, or a whole machine, by
// the path zone / rack / host. The zero Place is "this machine, unlabelled".
// Places are plain values.
type Place struct {
	// Zone and Rack are labels assigned by the machine's owner. An empty label is unknown, so two machines with empty
	// labels do not count as sharing a rack or zone.
	Zone, Rack string
	// Host identifies the machine, for example by peer ID or machine ID. As in a path, a name is meaningful only within
	// its rack and zone, so a host that is relabelled becomes a different place.
	Host string
	// CPU is the CPU within the machine, from one Topology of that machine;
	// nil stands for the machine as a whole.
	CPU *CPU
}

// Distance returns the level between two places. It is symmetric, and is LevelSelf only for identical places. It is
// also an ultrametric: Distance(a, c) never exceeds the greater of Distance(a, b) and Distance(b, c), so the places
// within a given level of each other form nested groups.
//
// A whole machine is at LevelHost from each of its CPUs.
func Distance(a, b Place) Level {
	sameZone := a.Zone == b.Zone
	sameRack := sameZone && a.Rack == b.Rack
	switch {
	case sameRack && a.Host == b.Host:
		return withinHost(a.CPU, b.CPU)
	case sameRack && a.Rack != "":
		return LevelRack
	case sameZone && a.Zone != "":
		return LevelZone
	default:
		return LevelRemote
	}
}

func withinHost(a, b *CPU) Level {
	switch {
	case a == nil && b == nil:
		return LevelSelf
	case a == nil || b == nil:
		return LevelHost
	default:
		return a.Distance(*b)
	}
}
