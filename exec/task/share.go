package task

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// A Share is a tenant's entitlement on a machine. The tenant gets a part that is proportional to Weight, but at least
// Min and at most Max of each resource.
type Share struct {
	Tenant string  // the tenant's name, which is a path such as lab/vision
	Weight float64 // relative size of the share; tenants without a Share have weight 1
	Min    []Need  // guaranteed amounts, one per name; memory is in bytes
	Max    []Need  // most that the tenant may hold of each resource, which may be 0
}

// Tenants that every node has.
const (
	OwnTenant   = "own"   // work submitted on this machine
	PeersTenant = "peers" // work from other nodes
)

const (
	maxTenantBytes = 128 // longest path of a tenant, in bytes
	maxTenantDepth = 8   // most names in a tenant's path
	minWeight      = 0.001
	maxWeight      = 1000
)

// ParseShare parses TENANT=WEIGHT, followed by any number of ,min=RESOURCE:AMOUNT and ,max=RESOURCE:AMOUNT.
func ParseShare(text string) (s Share, err error) {
	head, rest, more := strings.Cut(text, ",")
	path, weight, ok := strings.Cut(head, "=")
	if !ok {
		return s, fmt.Errorf("%q is not TENANT=WEIGHT, such as lab=3 or lab=3,min=cpu:2,max=cpu:8", Clip(text, 64))
	}
	if err := CheckTenant(path); err != nil {
		return s, err
	}
	s.Tenant = path
	if s.Weight, err = strconv.ParseFloat(weight, 64); err != nil || !(s.Weight >= minWeight && s.Weight <= maxWeight) {
		return s, fmt.Errorf("%s: %q is not a weight: give a number from %v to %v", path, Clip(weight, 64), minWeight, maxWeight)
	}
	for more {
		var part string
		part, rest, more = strings.Cut(rest, ",")
		if err := s.parseBound(part); err != nil {
			return s, fmt.Errorf("%s: %w", path, err)
		}
	}
	for _, low := range s.Min {
		for _, high := range s.Max {
			if low.Name == high.Name && low.Amount > high.Amount {
				return s, fmt.Errorf("%s: the tenant's minimum for the resource %s is above its maximum; lower min= or raise max=", path, low.Name)
			}
		}
	}
	return s, nil
}

// parseBound parses min=RESOURCE:AMOUNT or max=RESOURCE:AMOUNT into s.
func (s *Share) parseBound(text string) error {
	which, what, _ := strings.Cut(text, "=")
	name, value, ok := strings.Cut(what, ":")
	if which != "min" && which != "max" || !ok {
		return fmt.Errorf("%q is not min=RESOURCE:AMOUNT or max=RESOURCE:AMOUNT, such as max=cpu:8", Clip(text, 64))
	}
	name, err := canonicalResourceName(name)
	if err != nil {
		return err
	}
	n := Need{Name: name}
	if name == Memory && value != "0" {
		bytes, err := ParseBytes(value)
		if err != nil {
			return err
		}
		n.Amount = Amount(bytes)
	} else if n.Amount, err = ParseAmount(value); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	list := &s.Min
	if which == "max" {
		list = &s.Max
	}
	*list = append(slices.DeleteFunc(*list, func(o Need) bool { return o.Name == name }), n)
	if len(*list) > MaxNamed {
		return fmt.Errorf("a tenant can have limits for at most %d resources", MaxNamed)
	}
	slices.SortFunc(*list, func(a, b Need) int { return cmp.Compare(a.Name, b.Name) })
	return nil
}

// String formats s in the notation that ParseShare parses.
func (s Share) String() string {
	text := s.Tenant + "=" + strconv.FormatFloat(s.Weight, 'f', -1, 64)
	for _, list := range []struct {
		name  string
		needs []Need
	}{{"min", s.Min}, {"max", s.Max}} {
		for _, n := range list.needs {
			amount := n.Amount.String()
			if n.Name == Memory {
				amount = strconv.FormatInt(int64(n.Amount), 10)
			}
			text += "," + list.name + "=" + n.Name + ":" + amount
		}
	}
	return text
}

// CheckTenant returns an error if path is not a valid tenant path.
func CheckTenant(path string) error {
	names := strings.Split(path, "/")
	bad := slices.ContainsFunc(names, func(name string) bool {
		return name == "" || strings.ContainsFunc(name, func(r rune) bool { return r <= ' ' || r == '=' || r == ',' || r == 0x7f || r == 0xfffd })
	})
	if bad || len(path) > maxTenantBytes || len(names) > maxTenantDepth {
		return fmt.Errorf("%q is not a tenant name: use names separated by /, such as lab/vision, without spaces, = or commas", Clip(path, 64))
	}
	return nil
}

// A Yield is a preemption policy. It limits how a running task may be disturbed when its tenant holds more than its
// share and another tenant holds less.
type Yield uint8

// The policies. Each also permits the policies before it.
const (
	YieldBeside  Yield = iota // the other tenant's tasks start alongside the task and share its cores
	YieldFreeze               // the task is suspended for a while, and keeps its memory
	YieldRequeue              // the task is killed and later restarted, possibly on another node
)

var yieldNames = []string{"beside", "freeze", "requeue"}

func (y Yield) String() string { return yieldNames[min(int(y), len(yieldNames)-1)] }

// ParseYield reads beside, freeze or requeue.
func ParseYield(text string) (Yield, error) {
	if k := slices.Index(yieldNames, text); k >= 0 {
		return Yield(k), nil
	}
	return 0, fmt.Errorf("%q is not one of %s", Clip(text, 64), strings.Join(yieldNames, ", "))
}
