package main

import (
	"errors"
	"fmt"
	"hash/maphash"
	"slices"
)

var errTooManyStates = errors.New("the search has reached -max: no promise was broken so far, but progress was not checked")

// A search visits the states breadth first, so that a counterexample is as short as possible. It keeps only a 64-bit hash
// of each state that it has left behind.
type search struct {
	*config
	seed     maphash.Seed
	byHash   map[uint64]int32
	vertices []vertex
	frontier []*state // the states of the last vertices, whose steps have not been tried yet
}

// A vertex is the record of a state that the search has found.
type vertex struct {
	parent, step        int32 // the vertex from which it was found, and the position among that vertex's steps
	isFinished, isClean bool
	predecessors        []arc // omits optional steps
}

type arc struct {
	from int32
	kind stepKind
}

// check explores a bounded world. If a promise can be broken, the error has a counterexample.
func check(c *config) (states int, err error) {
	s := &search{config: c, seed: maphash.MakeSeed(), byHash: make(map[uint64]int32)}
	err = s.explore()
	if err == nil {
		err = s.checkProgress("the job cannot end cleanly although all faults heal", healing, func(v *vertex) bool { return v.isClean })
	}
	if err == nil && c.homeRuns {
		err = s.checkProgress("the home node cannot finish the job alone", reliable, func(v *vertex) bool { return v.isFinished })
	}
	return len(s.vertices), err
}

func (c *config) initialState() state {
	s := state{remaining: c.budget}
	for n := range nodeCount {
		s.nodes[n] = node{isAlive: true, incarnation: 1}
	}
	for id := range linkCount {
		if c.links[id] && !c.startsCold {
			s.link[id].grantor = grantorEnd{grantMark: grantMark{epoch: 1}, isOpen: true, peerIncarnation: 1}
			s.link[id].holder = holderEnd{grantMark: grantMark{epoch: 1}, stream: open, peerIncarnation: 1, hasLease: true}
		}
	}
	return s
}

// add returns the vertex of a state, and creates it if the state is new.
func (s *search) add(w *world, parent, step int32) *vertex {
	hash := maphash.Comparable(s.seed, w.state)
	index, isKnown := s.byHash[hash]
	if !isKnown {
		index = int32(len(s.vertices))
		s.byHash[hash] = index
		s.vertices = append(s.vertices, vertex{parent: parent, step: step, isFinished: w.isFinished(), isClean: w.isClean()})
		s.frontier = append(s.frontier, new(w.state))
	}
	return &s.vertices[index]
}

func (s *search) explore() (err error) {
	s.add(&world{config: s.config, state: s.initialState()}, 0, 0)
	for index := int32(0); len(s.frontier) > 0 && err == nil; index++ {
		if len(s.vertices) > s.maxStates {
			return errTooManyStates
		}
		from, step := s.frontier[0], int32(0)
		s.frontier[0], s.frontier = nil, s.frontier[1:]
		forEachStep(s.config, from, func(_ label, kind stepKind, w *world) {
			if w.broken != "" && err == nil {
				err = s.counterexample(w.broken, append(s.pathTo(index), step))
			}
			v := s.add(w, index, step)
			if kind != optional {
				v.predecessors = append(v.predecessors, arc{index, kind})
			}
			step++
		})
	}
	return err
}

// checkProgress checks that a goal can be reached from every state, by reliable steps and by steps of the allowed kind.
func (s *search) checkProgress(problem string, allowed stepKind, isGoal func(*vertex) bool) error {
	reachesGoal := make([]bool, len(s.vertices))
	var queue []int32
	for index := range s.vertices {
		if isGoal(&s.vertices[index]) {
			reachesGoal[index], queue = true, append(queue, int32(index))
		}
	}
	for ; len(queue) > 0; queue = queue[1:] {
		for _, a := range s.vertices[queue[0]].predecessors {
			if a.kind <= allowed && !reachesGoal[a.from] {
				reachesGoal[a.from], queue = true, append(queue, a.from)
			}
		}
	}
	if stuck := slices.Index(reachesGoal, false); stuck >= 0 {
		return s.counterexample(problem, s.pathTo(int32(stuck)))
	}
	return nil
}

func (s *search) pathTo(index int32) (steps []int32) {
	for ; index != 0; index = s.vertices[index].parent {
		steps = append(steps, s.vertices[index].step)
	}
	slices.Reverse(steps)
	return steps
}

// counterexample replays a path, and returns an error that lists its steps.
func (s *search) counterexample(problem string, path []int32) error {
	text, current := problem+":", s.initialState()
	for k, wanted := range path {
		step := int32(0)
		forEachStep(s.config, &current, func(l label, _ stepKind, w *world) {
			if step == wanted {
				text += fmt.Sprintf("\n%4d  %v", k+1, l)
				current = w.state
			}
			step++
		})
	}
	return errors.New(text)
}
