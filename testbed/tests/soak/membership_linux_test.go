//go:build system

package soak

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"time"

	"github.com/filchsched/filch/testbed/spaces"
)

// membersAtOnce is the number of places, each a namespace with one address, from which temporary members join.
const membersAtOnce = 3

// changeMembers lets the temporary members of one place come and go, evenly spread over the run.
func (s *soak) changeMembers(place int) {
	space, address := fmt.Sprint("place", place), fmt.Sprint("10.99.0.", 100+place)
	spaces.Add(s.t, space, address)
	for number := place; number < s.members; number += membersAtOnce {
		if !s.awaitProgress(float64(number) / float64(s.members)) {
			return
		}
		name := fmt.Sprint("m", number)
		random := s.random(name)
		if random.IntN(2) == 0 {
			s.visitAsRun(name, space, random)
		} else {
			s.visitAsServer(newMachine(name, space, address, onWorker(s.t, name, server("b"))), random)
		}
		s.departed.Add(1)
	}
}

// visitAsRun joins the cluster for one run.
func (s *soak) visitAsRun(name, space string, random *rand.Rand) {
	runs := slices.DeleteFunc(slices.Clone(kinds), func(k kind) bool { return k.verb != verbRun })
	p := planJob(name, random, runs)
	p.guestSpace, p.placement = space, pick(random, poolA, poolB, only("home"))
	if random.IntN(4) == 0 {
		p.fate, p.taskTime = pick(random, cancelled, killed), endless
		p.fateDelay = time.Duration(random.Int64N(int64(3 * time.Second)))
	}
	s.runJob(p, 0)
}

// visitAsServer starts a node with a new identity, requires that it gets work, and removes it for good.
func (s *soak) visitAsServer(m *machine, random *rand.Rand) {
	s.evidence.note("%s joins", m.Name)
	m.start(s.t, s.join)
	home := s.named("home")
	err := eventually(s.stallTimeout, func() error {
		return cmp.Or(home.sees(m), m.sees(home, s.named("small"), s.named("caller")))
	})
	if err != nil {
		s.fault("a new server has not joined after %v: %v", s.stallTimeout, err)
	} else {
		s.requireWork(m, m.Name)
		s.useAsHome(m, random)
	}
	time.Sleep(time.Duration(random.Int64N(int64(4 * time.Second))))
	s.stop(m, random.IntN(2) == 0)
	s.evidence.saveLog(m)
	os.RemoveAll(m.Dir())
	os.RemoveAll(diskOf(m.Name))
}

// useAsHome lets some temporary servers be the home node of a job, whose traces on other nodes will outlive them.
func (s *soak) useAsHome(m *machine, random *rand.Rand) {
	if random.IntN(3) != 0 {
		return
	}
	away := kind{name: "away", weight: 1, verb: verbSubmit, home: m.Name, copies: random.IntN(2) == 0}
	p := planJob("at-"+m.Name, random, []kind{away})
	if p.fate == killed { // the server might depart with an unfinished job
		p.fate = cancelled
	}
	p.server = m
	s.runJob(p, 0)
}

// requireWork runs a job that only the given node can run.
func (s *soak) requireWork(m *machine, name string) {
	begun := time.Now()
	s.runJob(plainJob(name, placement{flags: []string{"--on", m.Name}}), 0)
	if waited := time.Since(begun); waited > s.stallTimeout {
		s.fault("stall: %s went unused for %v after it had joined", m.Name, waited)
	}
}

// restartNodes restarts one node at a time, evenly spread over the run. Some restarts are followed by an outage.
func (s *soak) restartNodes() {
	random, outages := s.random("restarts"), s.random("outages")
	count := s.jobs / jobsPerRestart
	for number := range count {
		if !s.awaitProgress(float64(number+1) / float64(count+1)) {
			return
		}
		m := s.named(pick(random, "fast", "fast", "slow", "callee", "laptop"))
		s.restart(m, random.IntN(2) == 0)
		if m.Name != "laptop" {
			s.requireWork(m, fmt.Sprint("r", number))
		}
		s.restarts.Add(1)
		if number%restartsPerOutage == 0 {
			s.cutOff(s.named("slow"), time.Duration(outages.Int64N(int64(maxOutage))))
			s.requireWork(s.named("slow"), fmt.Sprint("o", number))
		}
	}
}

// cutOff drops a worker's link for the given time, and waits until it and all long-lived nodes see each other again.
func (s *soak) cutOff(m *machine, outage time.Duration) {
	s.evidence.note("%s loses its link for %v", m.Name, outage)
	spaces.Run(s.t, "ip link set v-"+m.Space+" nomaster")
	time.Sleep(outage)
	spaces.Run(s.t, "ip link set v-"+m.Space+" master seg0")
	begun := time.Now()
	if err := s.awaitReunion(m); err != nil {
		s.fault("%s is not back %v after an outage of %v: %v", m.Name, s.stallTimeout, outage, err)
	}
	s.evidence.note("%s is back %v after its outage", m.Name, time.Since(begun))
	s.outages.Add(1)
}

// awaitReunion waits until a node and all long-lived nodes see each other.
func (s *soak) awaitReunion(m *machine) error {
	return eventually(s.stallTimeout, func() error {
		for _, other := range s.machines {
			if err := cmp.Or(m.sees(other), other.sees(m)); err != nil {
				return err
			}
		}
		return nil
	})
}

// restart restarts a node without a join string, and waits until it and all long-lived nodes see each other.
func (s *soak) restart(m *machine, kill bool) {
	m.restarting.Lock()
	defer m.restarting.Unlock()
	s.stop(m, kill)
	begun := time.Now()
	m.start(s.t, "")
	err := s.awaitReunion(m)
	m.rejoinTimes = append(m.rejoinTimes, time.Since(begun))
	if err != nil {
		s.fault("%s is not back %v after its restart: %v", m.Name, s.stallTimeout, err)
		return
	}
	s.evidence.note("%s is back after %v", m.Name, time.Since(begun))
}

func (s *soak) stop(m *machine, kill bool) {
	s.evidence.note("%s stops (killed: %v)", m.Name, kill)
	m.stop(kill)
	s.evidence.note("%s has stopped", m.Name)
}
