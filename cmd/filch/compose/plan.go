// Package compose makes a testbed of containers: racks of real nodes on one machine, for docker-compose
// (version 1) and for "docker compose" (version 2). It implements "filch testbed".
//
// # Structure
//
// A [Plan] sets the number of racks, nodes and cores. [Plan.File] and similar methods turn it into text,
// without any effect outside; golden files hold the results. [Plan.Write] writes that text into a directory,
// with the build context of an image FROM scratch and the secret of a new cluster. An [Engine] is the Docker
// engine: only its methods run other programs.
//
// # Racks
//
// Each rack is a network, and one more, the backbone, joins all of them; a node is on its rack's network and on
// the backbone. The engine isolates networks from each other. So a node that is disconnected from the backbone
// reaches only its rack; one that is disconnected from both is alone; a rack with all nodes disconnected from
// the backbone is a partition. Each of these takes one command of the engine, and no privilege in the
// containers. Addresses are not translated, so no packet leaves the machine.
//
// A router for each rack was rejected. It would be more realistic, because a whole rack would share one link, but each
// node would need a route, the right to change its network, and a shell. testbed/wan has links with a delay, a rate and
// a router.
//
// All containers run on one kernel, which nodes recognise by its boot ID. In a testbed, each container stands for a
// separate machine, so each has a host label in addition to rack and zone.
//
// # The disk
//
// A node's data directory is in its container. A container that is stopped or killed and started again is the
// machine with its disk; one that is created anew is a machine with a new disk, and a new identity in the
// cluster.
//
// This package is not stable API. It may change in any release, except for the types that a stable package exposes.
package compose

import (
	"fmt"
	"net/netip"
	"regexp"
	"strconv"
	"sync"
)

// A Plan describes a testbed. Methods other than [Plan.Check] need a plan that has passed it.
type Plan struct {
	Project  string  // compose's project: the name of the image, and the prefix of container names
	Racks    int     // the number of racks, each with its own network
	PerRack  int     // the number of nodes in each rack
	CPUs     float64 // the CPU limit of each node, in cores
	SlowCPUs float64 // the CPU limit of the last node, to make it slow; 0 means no slow node
	Subnet   netip.Prefix
	User     string // UID:GID that the nodes run as; it owns the shared directory
	Fuse     bool   // nodes may mount file systems, so that commands with --carry see their home node's files
}

// The limits of a plan. A backbone address has one byte for the node, so larger clusters need the simulator.
const (
	MaxRacks = 50
	MaxNodes = 200
)

// RacksPerZone is the number of racks in one zone. With three racks, a node has peers in its rack, in its zone and in
// another zone.
const RacksPerZone = 2

// Defaults of a plan.
const (
	DefaultProject = "filch"
	DefaultRacks   = 3
	DefaultPerRack = 3
	DefaultCPUs    = 1
	DefaultSlow    = 0.25
	DefaultSubnet  = "10.77.0.0/16"
)

// Ports within the testbed.
const (
	nodePort    = 7447
	controlPort = 7414
)

// The bounds for a node's CPU limit, in cores. The engine accepts nothing lower, and no machine has more.
const (
	minCPUs = 0.01
	maxCPUs = 4096
)

var (
	projectNamePattern = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[a-z0-9][a-z0-9_-]{0,40}$`) })
	uidGIDPattern      = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[0-9]+:[0-9]+$`) })
)

// Check returns an error that names what is wrong with a plan, or nil.
func (p *Plan) Check() error {
	switch {
	case !projectNamePattern().MatchString(p.Project):
		return fmt.Errorf("project %q: use at most 41 lower-case letters, digits, - and _, and begin with a letter or digit", p.Project)
	case p.Racks < 1 || p.Racks > MaxRacks:
		return fmt.Errorf("%d racks: the number of racks must be between 1 and %d", p.Racks, MaxRacks)
	case p.PerRack < 1 || p.PerRack > MaxNodes || p.Racks*p.PerRack > MaxNodes:
		return fmt.Errorf("%d nodes in each of %d racks: each rack needs at least 1 node, and a testbed can have at most %d nodes", p.PerRack, p.Racks, MaxNodes)
	case p.CPUs > maxCPUs, p.SlowCPUs > maxCPUs:
		return fmt.Errorf("%g CPUs per node: give at most %d", max(p.CPUs, p.SlowCPUs), maxCPUs)
	case !(p.CPUs >= minCPUs):
		return fmt.Errorf("%g CPUs per node: give at least %g (with less than one CPU, Docker pauses a node for part of every 100 ms)", p.CPUs, minCPUs)
	case p.SlowCPUs != 0 && !(p.SlowCPUs >= minCPUs):
		return fmt.Errorf("%g CPUs for the slow node: give at least %g, or 0 for no slow node", p.SlowCPUs, minCPUs)
	case !p.Subnet.IsValid() || !p.Subnet.Addr().Is4() || p.Subnet.Bits() != 16 || p.Subnet.Masked() != p.Subnet:
		return fmt.Errorf("subnet %v: give an unused IPv4 /16 network, such as %s", p.Subnet, DefaultSubnet)
	case !uidGIDPattern().MatchString(p.User):
		return fmt.Errorf("user %q: give a numeric UID:GID", p.User)
	}
	return nil
}

// A Node is one of a plan's nodes.
type Node struct {
	Name               string // also the name of the service and of the host
	Container          string
	Rack               int // counted from 1
	RackAddr           netip.Addr
	BackboneAddr       netip.Addr
	CPUs               float64
	RackNet, Spine     string // the engine's names for the node's rack network and for the backbone
	RackName, Zone     string // the values of the labels rack and zone
	composeRackNetwork string
	number             int // the position among all nodes, counted from 1
}

// backboneNetworkName is the compose file's name of the network that joins the racks.
const backboneNetworkName = "backbone"

// Nodes returns the plan's nodes, rack by rack.
func (p *Plan) Nodes() (all []Node) {
	for r := 1; r <= p.Racks; r++ {
		for i := 1; i <= p.PerRack; i++ {
			n := Node{Name: fmt.Sprintf("r%dn%d", r, i), Rack: r, CPUs: p.CPUs, number: len(all) + 1}
			n.Container = p.Project + "-" + n.Name
			n.composeRackNetwork = fmt.Sprint("rack", r)
			n.RackNet, n.Spine = p.Project+"_"+n.composeRackNetwork, p.Project+"_"+backboneNetworkName
			n.RackName, n.Zone = fmt.Sprint("r", r), fmt.Sprint("z", (r+RacksPerZone-1)/RacksPerZone)
			n.RackAddr = p.addr(r, hostOctetBase+i)
			n.BackboneAddr = p.addr(backboneThirdOctet, hostOctetBase+n.number)
			all = append(all, n)
		}
	}
	if last := len(all) - 1; p.SlowCPUs != 0 {
		all[last].CPUs = p.SlowCPUs
	}
	return all
}

// The third byte of an address is the rack's number, or backboneThirdOctet. The fourth byte starts above hostOctetBase, because
// the engine uses the lowest addresses for itself and for containers without a fixed address.
const (
	backboneThirdOctet = 255
	hostOctetBase      = 10
)

func (p *Plan) addr(third, host int) netip.Addr {
	a := p.Subnet.Addr().As4()
	a[2], a[3] = byte(third), byte(host)
	return netip.AddrFrom4(a)
}

// network returns the subnet of a rack, or of the backbone.
func (p *Plan) network(third int) netip.Prefix { return netip.PrefixFrom(p.addr(third, 0), 24) }

// formatCores formats a CPU limit for the compose file.
func formatCores(c float64) string { return strconv.FormatFloat(c, 'f', -1, 64) }
