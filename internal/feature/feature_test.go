package feature

import (
	"slices"
	"strings"
	"testing"

	"github.com/filchsched/filch/testbed/steady"
)

func TestMain(m *testing.M) { steady.Tests(m).Run() }

// TestFeaturesOfReleases spells out what each release counts as having. These lists must never change.
func TestFeaturesOfReleases(t *testing.T) {
	const (
		ofSecond = "call-options news-sections requests rotation"
		ofThird  = "call-options carry gang monitoring news-sections private replicas requests rotation"
		ofFourth = "call-options carry consent gang limits live-output monitoring news-sections private processor replicas " +
			"requests result-files retention rotation templates uploads"
	)
	for _, c := range []struct {
		member   string
		evidence Evidence
		want     string
	}{
		{"f7fa2dc", Evidence{Kinds: []string{"exec"}}, ""},
		{"5404487", Evidence{StealingVersion: 2, Kinds: []string{"exec", "func"}}, ofSecond},
		{"331f348 that accepts commands", Evidence{StealingVersion: 2, Kinds: []string{"exec", "wasm"}}, ofThird},
		{"331f348 in a Go program", Evidence{StealingVersion: 2, Kinds: []string{"exec"}, HasGauges: true}, ofThird},
		{"b055a832", Evidence{StealingVersion: 2, CPUFeatures: "0123"}, ofFourth},
		{"331f348 in its report on a job", Evidence{HasSender: true}, ofThird},
		{"b055a832 in its report on a job", Evidence{HasSender: true, HasUpload: true}, ofFourth},
		{"b055a832 in its reply to a call", Evidence{HasResultDigest: true}, ofFourth},
		{"b055a832 as the sender of a snapshot", Evidence{HasFileIndex: true}, ofFourth},
		{"a later release", Evidence{Announced: []string{"carry", "teleport"}, CPUFeatures: "0123"}, "carry teleport"},
	} {
		names := c.evidence.Names()
		if got := strings.Join(slices.Sorted(slices.Values(names)), " "); got != c.want || names == nil {
			t.Errorf("%s has the features %q, want %q", c.member, got, c.want)
		}
		for _, f := range all {
			if c.evidence.Has(f) == f.MissingFrom(names) {
				t.Errorf("%s: Has and Names disagree about %s", c.member, f.Name)
			}
		}
	}
}

func TestThisReleaseAnnouncesEachFeatureOnce(t *testing.T) {
	if names := slices.Compact(slices.Sorted(slices.Values(Own()))); len(names) != len(all) {
		t.Errorf("%d features have the names %q", len(all), names)
	}
}

func TestAMemberWithoutARecordLacksNothing(t *testing.T) {
	if Carry.MissingFrom(nil) || !Carry.MissingFrom([]string{}) {
		t.Error("only an empty list, and not a missing one, must count as lacking a feature")
	}
}

func TestAnOlderReporterHidesTheDifferenceBetweenLaterReleases(t *testing.T) {
	second, third, fourth := Evidence{}, Evidence{HasGauges: true}, Evidence{CPUFeatures: "0123"}
	for _, c := range []struct {
		name             string
		member, reporter Evidence
		feature          Feature
		isMissing        bool
	}{
		{"331f348 as b055a832 reports it", third, fourth, Limits, true},
		{"any recent member as 331f348 reports it", third, third, Limits, false},
		{"an old member as 331f348 reports it", second, third, Private, true},
		{"an old member, which may be 5404487", second, fourth, Requests, false},
	} {
		if got := c.feature.MissingFrom(c.member.NamesAsReported(c.reporter)); got != c.isMissing {
			t.Errorf("%s: %s is missing: %v, want %v", c.name, c.feature.Name, got, c.isMissing)
		}
	}
}

func TestRequiredIncludesFeaturesOfLaterReleases(t *testing.T) {
	got := Required([]string{"rack=r1", "filch.can=carry", "filch.can=teleport"})
	if len(got) != 2 || got[0] != Carry || got[1].Name != "teleport" || got[1].IsInferred() {
		t.Errorf("the required features are %+v", got)
	}
}

func TestLabelsForAnOlderGrantor(t *testing.T) {
	for _, c := range []struct{ require, system, want string }{
		{"rack=r1 filch.can=carry filch.can=limits", "linux", "rack=r1"},
		{"filch.can=teleport", "linux", "filch.can=teleport"},
		{"filch.can=private", "darwin", "os=darwin"},
		{"filch.can=private os=linux", "darwin", "os=linux"},
		{"filch.can=private", "", ""},
	} {
		require := strings.Fields(c.require)
		if got := strings.Join(ForOlderGrantor(require, c.system), " "); got != c.want {
			t.Errorf("%q for a grantor on %q becomes %q, want %q", c.require, c.system, got, c.want)
		}
		if strings.Join(require, " ") != c.require {
			t.Errorf("the job's own labels were changed from %q to %q", c.require, require)
		}
	}
}
