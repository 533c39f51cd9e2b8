package main

import (
	"errors"
	"slices"
)

// A rule is a part of the protocol that can be switched off, to see why it is needed. The package comment of steal/core
// explains each rule under its name, and says where it is implemented.
type rule int

const (
	ruleNest rule = iota
	ruleGuard
	ruleLimbo
	ruleDoneHeld
	ruleLostUp
	ruleKilled
	ruleOrphanMark
	ruleApplied
	ruleJournal
	ruleIncarnation
	ruleGrace
	ruleUnaccounted
	ruleDropSubGrant
	ruleOldEpoch
	ruleByAttempt
	ruleLiveFailure
	ruleSuspectLeaf
	ruleSuspectRecord
	ruleLapse
	ruleOldIncarnation
	ruleGiveUp
	ruleGone
	ruleFreshIncarnation
	ruleMoved
	ruleKeepEnd
	ruleAckLast
	ruleSupervisor
	ruleAmnesia
	ruleDiscard
	ruleResume
	ruleCount
)

var ruleNames = [ruleCount]string{
	ruleNest:             "nest",
	ruleGuard:            "guard",
	ruleLimbo:            "limbo",
	ruleDoneHeld:         "doneheld",
	ruleLostUp:           "lostup",
	ruleKilled:           "killed",
	ruleOrphanMark:       "orphmark",
	ruleApplied:          "applied",
	ruleJournal:          "journal",
	ruleIncarnation:      "inc",
	ruleGrace:            "grace",
	ruleUnaccounted:      "unacc",
	ruleDropSubGrant:     "dropsub",
	ruleOldEpoch:         "oldepoch",
	ruleByAttempt:        "byattempt",
	ruleLiveFailure:      "livefail",
	ruleSuspectLeaf:      "suspleaf",
	ruleSuspectRecord:    "susprec",
	ruleLapse:            "lapse",
	ruleOldIncarnation:   "oldinc",
	ruleGiveUp:           "giveup",
	ruleGone:             "gone",
	ruleFreshIncarnation: "freshinc",
	ruleMoved:            "moved",
	ruleKeepEnd:          "keepend",
	ruleAckLast:          "acklast",
	ruleSupervisor:       "supervisor",
	ruleAmnesia:          "amnesia",
	ruleDiscard:          "discard",
	ruleResume:           "resume",
}

func (c *config) follows(r rule) bool { return !c.without[r] }

func (c *config) switchOff(name string) error {
	r := slices.Index(ruleNames[:], name)
	if r < 0 {
		return errors.New("there is no such rule")
	}
	c.without[r] = true
	return nil
}
