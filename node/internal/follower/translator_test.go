package follower

import (
	"fmt"
	"slices"
	"testing"

	"github.com/filchsched/filch/exec/task"
	"github.com/filchsched/filch/internal/feature"
	"github.com/filchsched/filch/node/control"
	"github.com/filchsched/filch/node/internal/native"
	"github.com/filchsched/filch/steal/core"
)

func newTranslator(published feature.Evidence) *Translator {
	ancient := control.Member{ID: "ancient", Kinds: []string{"exec"}, Features: []string{}}
	return &Translator{
		Evidence: func(core.PeerID) feature.Evidence { return published },
		Members:  func() []control.Member { return []control.Member{ancient} },
	}
}

func receive(t *Translator, from core.PeerID, m core.Message) core.Message {
	return t.Incoming(core.Received{From: from, Frame: core.Frame{Msg: m}}).(core.Received).Frame.Msg
}

func TestOffersOfReleasesGetTheLabelsOfTheirFeatures(t *testing.T) {
	const ofThird, ofFourth = "[private carry gang replicas]", "[private carry gang replicas limits live-output]"
	linux, rolledBack := []string{"os=linux"}, feature.Evidence{Announced: feature.Own(), CPUFeatures: "1", HasGauges: true}
	for _, c := range []struct {
		name      string
		published feature.Evidence
		offer     core.Offer
		want      string
	}{
		{"f7fa2dc", feature.Evidence{}, core.Offer{}, "[]"},
		{"f7fa2dc with the record of a newer process", rolledBack, core.Offer{}, "[]"},
		{"5404487", feature.Evidence{StealingVersion: 2}, core.Offer{Labels: linux}, "[]"},
		{"331f348 before its record", feature.Evidence{}, core.Offer{Labels: linux, Kinds: []task.Kind{task.KindProc, task.KindWasm}}, ofThird},
		{"331f348 without WebAssembly", feature.Evidence{HasGauges: true}, core.Offer{Labels: linux}, ofThird},
		{"331f348 with the record of a newer process", rolledBack, core.Offer{Labels: linux}, ofThird},
		{"b055a832 before its record", feature.Evidence{}, core.Offer{Labels: []string{native.LabelPrefix + "1", "os=linux"}}, ofFourth},
		{"a release that announces features", rolledBack, core.Offer{Labels: []string{feature.Gang.Label(), "os=linux"}}, "[gang]"},
	} {
		var names []string
		for _, f := range feature.Required(receive(newTranslator(c.published), "peer", c.offer).(core.Offer).Labels) {
			names = append(names, f.Name)
		}
		if got := fmt.Sprint(names); got != c.want {
			t.Errorf("%s offers %s, want %s", c.name, got, c.want)
		}
	}
}

func TestAPrivateJobRequiresItsFeatureHoweverItArrives(t *testing.T) {
	tr, terms := newTranslator(feature.Evidence{}), core.Terms{Kind: task.KindProc, Name: control.Private}
	for way, got := range map[string]core.Terms{
		"submitted": tr.Incoming(core.Submit{Terms: terms}).(core.Submit).Terms,
		"adopted":   tr.Incoming(core.Adopt{Terms: terms}).(core.Adopt).Terms,
		"restored":  tr.Incoming(core.Restore{Restored: core.Restored{Terms: terms}}).(core.Restore).Terms,
		"granted":   receive(tr, "home", core.Grant{Parts: []core.Part{{Terms: terms}}}).(core.Grant).Parts[0].Terms,
	} {
		if !slices.Equal(got.Where.Require, []string{feature.Private.Label()}) {
			t.Errorf("the %s job requires %q", way, got.Where.Require)
		}
	}
}

// TestAnOlderHolderCannotPassAPrivateCommandToTheFirstRelease also follows the holder through its upgrade.
func TestAnOlderHolderCannotPassAPrivateCommandToTheFirstRelease(t *testing.T) {
	tr := newTranslator(feature.Evidence{HasGauges: true})
	where := core.Where{Require: []string{feature.Private.Label()}}
	grant := core.Grant{Parts: []core.Part{{Terms: core.Terms{Kind: task.KindProc, Name: control.Private, Where: where}}}}
	sent := func() string {
		w := tr.Outgoing("holder", grant).Parts[0].Terms.Where
		return fmt.Sprint(w.Require, w.Avoid)
	}
	receive(tr, "holder", core.Offer{Labels: []string{"os=darwin"}})
	if got := sent(); got != "[os=darwin] [ancient]" {
		t.Errorf("the older holder gets %s", got)
	}
	receive(tr, "holder", core.Offer{Labels: feature.Labels(feature.Own())})
	if got := sent(); got != "[filch.can=private] []" {
		t.Errorf("the upgraded holder gets %s", got)
	}
}
