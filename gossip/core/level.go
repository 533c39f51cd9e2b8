package core

import "time"

// A Level is the distance between two members; a smaller Level is nearer. The values are those of topology.Level, which
// a pure package cannot import because it inspects the machine. TestLevelsAreThoseOfTopology keeps them equal.
type Level uint8

// These are the possible levels between two members, nearest first.
const (
	LevelSelf   Level = 0 // the member itself
	LevelHost   Level = 5 // on the same machine
	LevelRack   Level = 6 // in the same rack
	LevelZone   Level = 7 // in the same zone
	LevelRemote Level = 8 // not known to share a machine, rack or zone
)

// String returns the level's lower-case name.
func (l Level) String() string {
	switch l {
	case LevelSelf:
		return "self"
	case LevelHost:
		return "host"
	case LevelRack:
		return "rack"
	case LevelZone:
		return "zone"
	case LevelRemote:
		return "remote"
	}
	return "unknown"
}

// A LevelReason says which evidence a level was derived from.
type LevelReason uint8

// These are the reasons for a level, the most certain first.
const (
	BySelf    LevelReason = iota + 1 // the member is this node
	ByBoot                           // equal boot IDs show that both members run on the same kernel
	ByMachine                        // both members have the same machine ID, and one lacks a boot ID
	ByLabels                         // the level follows from the members' host, rack and zone labels
	ByRTT                            // the level follows from the measured round-trip time
	ByNothing                        // the labels do not determine the level, and no round trip has been measured
)

// String returns the reason in a word or two, for display.
func (r LevelReason) String() string {
	switch r {
	case BySelf:
		return "self"
	case ByBoot:
		return "boot id"
	case ByMachine:
		return "machine id"
	case ByLabels:
		return "labels"
	case ByRTT:
		return "rtt"
	case ByNothing:
		return "unmeasured"
	}
	return "unknown"
}

// These are the keys of the labels that levels are derived from.
const (
	LabelHost = "host"
	LabelRack = "rack"
	LabelZone = "zone"
)

// Where labels are missing, the round-trip time decides the level. A round trip between user processes through one
// switch takes 50 to 300 µs, so RackRTT is above the time within a rack and below the time between two buildings.
// ZoneRTT is what cloud providers promise between the zones of one region. A level changes only when the round-trip
// time passes the threshold by more than RTTSlackPercent, so that a peer near a threshold does not flap.
const (
	RackRTT         = 500 * time.Microsecond
	ZoneRTT         = 3 * time.Millisecond
	RTTSlackPercent = 25
)

// LevelBetween derives the distance between two members from their records and round-trip time. A record is nil if it
// is unknown, and rtt is 0 if it has not been measured. The argument was is the previous level, or 0 the first time; it
// provides hysteresis when the round-trip time decides.
func LevelBetween(a, b *Record, rtt time.Duration, was Level) (Level, LevelReason) {
	nearest, farthest := LevelRack, LevelRemote
	if a != nil && b != nil {
		if reason, same := sameHost(a, b); same {
			return LevelHost, reason
		}
		nearest, farthest = levelRangeByLabels(a.Labels, b.Labels)
	}
	if nearest == farthest {
		return nearest, ByLabels
	}
	if rtt <= 0 {
		return farthest, ByNothing
	}
	return min(max(levelByRTT(rtt, was), nearest), farthest), ByRTT
}

// sameHost reports whether two members run on the same machine, and on which evidence. A boot ID identifies a running
// kernel, so containers share it even if their machine IDs differ. Cloned disks share a machine ID but never a boot ID,
// so the machine ID counts only if a boot ID is missing. Host labels take precedence over both, because they let
// containers stand for separate machines.
func sameHost(a, b *Record) (LevelReason, bool) {
	none := [HostIDLen]byte{}
	hostA, hostB := a.Labels[LabelHost], b.Labels[LabelHost]
	switch {
	case hostA != "" && hostB != "":
		return ByLabels, hostA == hostB
	case a.Host.Boot != none && b.Host.Boot != none:
		return ByBoot, a.Host.Boot == b.Host.Boot
	default:
		return ByMachine, a.Host.Machine != none && a.Host.Machine == b.Host.Machine
	}
}

// levelRangeByLabels returns the range of levels that are consistent with the labels. If both zones are known, rack
// names are compared only within one zone.
func levelRangeByLabels(a, b map[string]string) (nearest, farthest Level) {
	zoneA, zoneB := a[LabelZone], b[LabelZone]
	rackA, rackB := a[LabelRack], b[LabelRack]
	zones, racks := zoneA != "" && zoneB != "", rackA != "" && rackB != ""
	switch {
	case zones && zoneA != zoneB:
		return LevelRemote, LevelRemote
	case racks && rackA == rackB:
		return LevelRack, LevelRack
	case zones && racks:
		return LevelZone, LevelZone
	case zones:
		return LevelRack, LevelZone
	case racks:
		return LevelZone, LevelRemote
	}
	return LevelRack, LevelRemote
}

func levelByRTT(rtt time.Duration, was Level) Level {
	level := LevelRemote
	switch {
	case rtt <= rttThreshold(RackRTT, was != 0 && was <= LevelRack, was > LevelRack):
		level = LevelRack
	case rtt <= rttThreshold(ZoneRTT, was != 0 && was <= LevelZone, was > LevelZone):
		level = LevelZone
	}
	return level
}

// rttThreshold returns the round-trip time at which a level ends, with hysteresis. The threshold is higher for a member
// that is currently inside the level, and lower for one that is outside.
func rttThreshold(at time.Duration, inside, outside bool) time.Duration {
	switch {
	case inside:
		return at * (100 + RTTSlackPercent) / 100
	case outside:
		return at * (100 - RTTSlackPercent) / 100
	}
	return at
}
