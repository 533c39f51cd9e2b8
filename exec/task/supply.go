package task

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// A Supply is a machine's stock of one resource: either an amount, or a set of devices identified by index. A device is
// assigned to one task at a time. Copies share the Indices slice, which must not be modified.
type Supply struct {
	Name    string
	Amount  Amount // how much the machine has; for devices, their count
	Indices []int  // device indices in ascending order; nil for a plain amount
}

// maxDevices is the maximum number of devices of one kind.
const maxDevices = 1024

// ParseSupply parses NAME=AMOUNT or NAME=INDICES. INDICES is a list that may contain ranges, such as 0,2-3; a single
// device is written 2-2. A plain number n of GPUs means the first n devices.
func ParseSupply(text string) (s Supply, err error) {
	name, value, ok := strings.Cut(text, "=")
	if !ok {
		return s, fmt.Errorf("%q is not NAME=AMOUNT or NAME=INDICES, such as licence=3 or gpu=0,1", Clip(text, 64))
	}
	if s.Name, err = canonicalResourceName(name); err != nil {
		return s, err
	}
	switch {
	case s.Name == Cores || s.Name == Memory:
		return s, fmt.Errorf("%s is built in and cannot be declared as a named resource", s.Name)
	case IsClusterWide(s.Name) && strings.ContainsAny(value, ",-"):
		return s, fmt.Errorf("%s: %q is not an amount: a cluster-wide resource takes a single number, not a list of device indices", s.Name, Clip(value, 64))
	case strings.ContainsAny(value, ",-"):
		s.Indices, err = parseIndices(value)
	default:
		if s.Amount, err = ParseAmount(value); err == nil && s.Name == GPU {
			if s.Amount%One != 0 || s.Amount > Count(maxDevices) {
				err = fmt.Errorf("%v is not a valid number of devices", s.Amount)
				break
			}
			for k := range int(s.Amount / One) {
				s.Indices = append(s.Indices, k)
			}
		}
	}
	if err != nil {
		return s, fmt.Errorf("%s: %w", s.Name, err)
	}
	if s.Indices != nil {
		s.Amount = Count(len(s.Indices))
	}
	return s, nil
}

// ParseSupplies parses the supplies that another process announced. It skips entries that it cannot parse, since a
// later release may use another notation.
func ParseSupplies(list []string) (has []Supply) {
	for _, text := range list {
		if s, err := ParseSupply(text); err == nil {
			has = append(has, s)
		}
	}
	return has
}

// parseIndices reads a list such as 0,2-3.
func parseIndices(list string) (all []int, err error) {
	for part := range strings.SplitSeq(list, ",") {
		first, last, isRange := strings.Cut(part, "-")
		if !isRange {
			last = first
		}
		lo, err1 := strconv.ParseUint(first, 10, 16)
		hi, err2 := strconv.ParseUint(last, 10, 16)
		if err1 != nil || err2 != nil || hi < lo || hi-lo >= maxDevices {
			return nil, fmt.Errorf("%q is not a list of device indices, such as 0,2-3", Clip(list, 64))
		}
		for i := lo; i <= hi; i++ {
			all = append(all, int(i))
		}
		if len(all) > maxDevices {
			return nil, fmt.Errorf("the list has more than %d devices, which is the limit", maxDevices)
		}
	}
	slices.Sort(all)
	return slices.Compact(all), nil
}

// Takes returns how much of s is held by a task that needs the amount n. A fraction of a device takes the whole device.
func (s *Supply) Takes(n Amount) Amount {
	if s.Indices != nil {
		return Count(n.Ceil())
	}
	return n
}

// Lacking returns the first named resource that r needs more of than has supplies, or "" if there is enough of each.
// Cluster-wide resources are ignored.
func (r *Resources) Lacking(has []Supply) string {
	for _, n := range r.Named {
		if !IsClusterWide(n.Name) && !slices.ContainsFunc(has, func(s Supply) bool { return s.Name == n.Name && s.Takes(n.Amount) <= s.Amount }) {
			return n.Name
		}
	}
	return ""
}

// String renders s in the notation that ParseSupply reads.
func (s Supply) String() string {
	if s.Indices == nil {
		return s.Name + "=" + s.Amount.String()
	}
	var b strings.Builder
	b.WriteString(s.Name)
	sep := byte('=')
	for k := 0; k < len(s.Indices); {
		first := k
		for k++; k < len(s.Indices) && s.Indices[k] == s.Indices[k-1]+1; k++ {
		}
		b.WriteByte(sep)
		if sep = ','; k-first > 1 || len(s.Indices) == 1 {
			fmt.Fprintf(&b, "%d-%d", s.Indices[first], s.Indices[k-1])
		} else {
			b.WriteString(strconv.Itoa(s.Indices[first]))
		}
	}
	return b.String()
}
