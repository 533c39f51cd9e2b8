// Leasemodel is an explicit-state model checker for the lease protocol of package steal/core. Change this model before
// you change the protocol.
//
//	go run ./testbed/tests/leasemodel -commands -faults 2 -kinds bx
//	go run ./testbed/tests/leasemodel -commands -without limbo    # prints the shortest counterexample
//
// # The world
//
// One job has one or two tasks. Its home node grants them to a middle, which may grant them to a leaf. The leaf can also
// have a direct link to the home node.
//
//	home ──upper──▶ middle ──lower──▶ leaf
//	  └───────────── direct ──────────▶┘
//
// Messages keep their order within an epoch of a link, and the end of an epoch may be lost. A limited number of faults
// break or cut links, and crash or freeze nodes. Time is only an order of events, which time.go defines.
//
// With -patient, a grantor whose lease has expired gives up each task in a step of its own, or never if the holder returns
// first. That covers every rule for how long to wait. Tasks other than -commands stand for all tasks that may run twice.
//
// # The promises
//
//   - A task is committed once, unless its owner discards the outcome. A discarded outcome is never committed again.
//   - After a cancellation, no task is granted, and no other outcome is committed. Once the job is reported as stopped,
//     no task runs.
//   - An attempt is issued once, runs once, and has one holder in the home node's table.
//   - Two copies of a command never run at the same time.
//   - A task does not fail while another attempt is live, and is not charged for a crash without a recorded start.
//   - A grantor takes no task back that its holder has, or whose grant or outcome is in flight.
//   - If all faults heal, every task can still be committed, and no holder is left with a task.
//   - If the home node runs tasks itself, every task can be committed even if only that node recovers.
//
// With -outoforder, a hold can remain after the last of the -beats. A real holder never stops sending heartbeats.
//
// home.go, middle.go and holder.go have the protocol, and steps.go lists what can happen next.
package main

import (
	"flag"
	"fmt"
	"os"
	"strings"
)

// A config bounds the world.
type config struct {
	tasks      int
	budget     budget
	links      [linkCount]bool
	faultKinds string
	without    [ruleCount]bool
	maxStates  int

	grantsDirectly bool // the direct link carries grants, and not only orphans
	commands       bool
	patient        bool
	durable        bool
	homeRuns       bool
	homeFaults     bool
	badClocks      bool
	outOfOrder     bool
	startsCold     bool
}

func parseConfig(args []string) (*config, error) {
	c := &config{budget: budget{faults: 1}}
	flags := flag.NewFlagSet("leasemodel", flag.ExitOnError)
	count := func(n *uint8, name, usage string) {
		flags.Func(name, usage, func(text string) error {
			_, err := fmt.Sscan(text, n)
			return err
		})
	}
	flags.IntVar(&c.tasks, "tasks", 1, "the number of tasks, 1 or 2")
	count(&c.budget.faults, "faults", "the number of faults (default 1)")
	count(&c.budget.cancels, "cancels", "the number of cancellations")
	count(&c.budget.recalls, "recalls", "the number of recalls")
	count(&c.budget.heartbeats, "beats", "the number of heartbeats beyond those that a lease needs")
	count(&c.budget.failures, "fails", "the number of attempts that fail")
	count(&c.budget.hedges, "hedges", "the number of second attempts beside a live attempt")
	count(&c.budget.reruns, "reruns", "the number of outcomes that the owner discards; needs -homeruns")
	links := flags.String("links", "ul", "the links: u (upper), l (lower), d (direct), o (direct, for orphans only)")
	flags.StringVar(&c.faultKinds, "kinds", "bcxf", "the kinds of faults: b (break), c (cut), x (crash), f (freeze)")
	flags.BoolVar(&c.commands, "commands", false, "the tasks are commands, which are killed when their lease expires")
	flags.BoolVar(&c.patient, "patient", false, "grantors wait for silent holders, and commands are suspended instead of killed")
	flags.BoolVar(&c.durable, "durable", false, "the home node has a journal")
	flags.BoolVar(&c.homeRuns, "homeruns", false, "the home node runs tasks too")
	flags.BoolVar(&c.homeFaults, "homefaults", false, "the home node crashes and freezes too")
	flags.BoolVar(&c.badClocks, "clocks", false, "deadlines pass in any order")
	flags.BoolVar(&c.outOfOrder, "outoforder", false, "outcomes may overtake other messages")
	flags.BoolVar(&c.startsCold, "cold", false, "begin before the links are open")
	flags.IntVar(&c.maxStates, "max", 20_000_000, "give up beyond this number of states")
	flags.Func("without", "switch a `RULE` off: "+strings.Join(ruleNames[:], ", "), c.switchOff)
	_ = flags.Parse(args) // it exits after an error
	c.links = [linkCount]bool{strings.Contains(*links, "u"), strings.Contains(*links, "l"), strings.ContainsAny(*links, "do")}
	c.grantsDirectly = strings.Contains(*links, "d")
	if c.tasks < 1 || c.tasks > maxTasks {
		return nil, fmt.Errorf("-tasks %d: the model has room for 1 to %d tasks", c.tasks, maxTasks)
	}
	return c, nil
}

func main() {
	c, err := parseConfig(os.Args[1:])
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(2)
	}
	states, err := check(c)
	fmt.Println(states, "states")
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	fmt.Println("all promises hold")
}
