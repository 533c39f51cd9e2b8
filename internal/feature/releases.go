package feature

import (
	"bytes"
	"slices"
	"strings"
)

// This file covers the releases that announce no features. The window of docs/reference/upgrading.md begins with the third. An
// older release counts as lacking every feature of jobs, even if it has an early form of one, so it gets only plain
// commands and Go functions. The file can go when no such release has to join a cluster any more.

// A release orders the releases of filch.
type release uint8

const (
	first     release = iota // f7fa2dc
	second                   // 5404487
	third                    // 331f348
	fourth                   // b055a832
	announced                // f44c5131 and every later release
)

// Evidence is what a member has published that shows its features. Callers copy these fields from a record, an offer, a
// reply or the control API without interpreting them, and leave out those that their source lacks. A decision about a
// reply uses the evidence in that reply, because the member's record may still describe its previous process.
type Evidence struct {
	Announced       []string // the names of the features in the member's record
	StealingVersion uint8    // the newest version of the stealing protocol in that record
	Kinds           []string // the kinds of tasks that the member accepts
	HasGauges       bool     // the member has published measurements of its machine
	CPUFeatures     string   // the digest of the member's processor

	HasSender       bool // its report on a job with files names the sender, or is that of a private job, which may hide it
	HasUpload       bool // its report on a job with files describes the upload
	HasFileIndex    bool // it has sent the index of its installed files along with a snapshot
	HasResultDigest bool // its reply to a call has the digest of the result that it keeps
}

// release infers the member's release from the fields that each release was the first to fill in. The records of the
// second and third releases have the same fields, but the third publishes gauges, and accepts WebAssembly along with
// commands. Its gauges arrive a moment after its record, so a node that accepts no commands may briefly seem older.
func (e Evidence) release() release {
	switch {
	case len(e.Announced) > 0:
		return announced
	case e.CPUFeatures != "" || e.HasUpload || e.HasFileIndex || e.HasResultDigest:
		return fourth
	case e.HasGauges || e.HasSender || slices.Contains(e.Kinds, "wasm"):
		return third
	case e.StealingVersion > 0:
		return second
	}
	return first
}

// Has reports whether the member has a feature.
func (e Evidence) Has(f Feature) bool {
	if len(e.Announced) > 0 {
		return slices.Contains(e.Announced, f.Name)
	}
	return e.release() >= f.since
}

// Names returns the names of the member's features. The result is never nil, and must not be changed.
func (e Evidence) Names() []string {
	if len(e.Announced) > 0 {
		return e.Announced
	}
	return namesAt(e.release())
}

// NamesAsReported is like Names for a member that another node, the reporter, describes in its control API without
// listing any features. That description does not tell the first release from the second, and a reporter older than the
// fourth release omits the processors of its members. The member gets the benefit of both doubts. If it then takes a
// command that it cannot run correctly, the command's header makes it refuse (StrictDir).
func (e Evidence) NamesAsReported(reporter Evidence) []string {
	if e.release() == third && reporter.release() < fourth {
		return namesAt(fourth)
	}
	return namesAt(max(second, e.release()))
}

// These begin the labels for a node's operating system and processor, as the releases write them.
const (
	systemPrefix    = "os="
	processorPrefix = "cpu-features="
)

// OfOffer returns the labels of the features of a member whose offer has none, and the operating system that the offer
// names. The offer counts as evidence, because it may arrive before the member's record does, and because that record
// may be from before a rollback. Only the first release names no system.
func (e Evidence) OfOffer(labels []string, acceptsWebAssembly bool) (featureLabels []string, system string) {
	system = labelValue(labels, systemPrefix)
	if system == "" {
		return nil, ""
	}
	e.Announced, e.CPUFeatures = nil, labelValue(labels, processorPrefix)
	if acceptsWebAssembly {
		e.Kinds = []string{"wasm"}
	}
	return Labels(e.Names()), system
}

// StealingVersions returns the versions of the stealing protocol that a member speaks, given those in its record.
func StealingVersions(oldest, newest uint8) (uint8, uint8) {
	if newest == 0 { // the first release announces none
		return 2, 2
	}
	return oldest, newest
}

func namesAt(r release) []string {
	names := []string{}
	for _, f := range all {
		if f.since <= r {
			names = append(names, f.Name)
		}
	}
	return names
}

// IsInferred reports whether some releases have f without announcing it. Their nodes lack its label.
func (f Feature) IsInferred() bool { return f.since < announced }

// WithoutInferred returns a copy of a job's required labels without those of the features that are inferred. A node
// that lacks Requirements would otherwise refuse the job even if it has these features.
func WithoutInferred(require []string) []string {
	return slices.DeleteFunc(slices.Clone(require), func(label string) bool {
		return slices.ContainsFunc(all, func(f Feature) bool { return f.IsInferred() && f.Label() == label })
	})
}

// ForOlderGrantor rewrites a job's required labels for a node that lacks Requirements, and that may pass tasks on. The
// caller keeps the known members that lack a feature away by their IDs. For system, see GuardLabel.
func ForOlderGrantor(require []string, system string) []string {
	rewritten := WithoutInferred(require)
	if guard := GuardLabel(require, system); guard != "" {
		rewritten = append(rewritten, guard)
	}
	return rewritten
}

// GuardLabel returns the label that makes a node that lacks Requirements keep a private job away from the first release,
// which alone would show its commands. That release is also the only one without a label for its operating system, so
// the job has to require one, namely system. The result is "" if the job needs no such label.
func GuardLabel(require []string, system string) string {
	if !slices.Contains(require, Private.Label()) || labelValue(require, systemPrefix) != "" || system == "" {
		return ""
	}
	return systemPrefix + system
}

// labelValue returns the value of the first label with the given prefix, or "".
func labelValue(labels []string, prefix string) string {
	for _, label := range labels {
		if value, ok := strings.CutPrefix(label, prefix); ok {
			return value
		}
	}
	return ""
}

// StrictDir is the directory that the second and third releases see in the header of a command that needs Limits or
// LiveOutput. It cannot exist, so they fail to start the command. They get such a command only from a grantor that cannot
// tell the releases apart.
const StrictDir = "/dev/null/needs-a-newer-filch"

// IsStrictRefusal reports whether a command has failed because of StrictDir.
func IsStrictRefusal(reason string) bool {
	return strings.Contains(reason, StrictDir) // no type will do, because these releases send only the text
}

// MarkHeader changes the MessagePack type of the first field of a command's header, if that field is the short string
// dir. The marked form has bytes instead, which the second release refuses to decode. Later releases accept both forms.
func MarkHeader(header []byte, dir string, marked bool) []byte {
	const fixstr, bin8 = 0xa0, 0xc4
	from, to := []byte{fixstr | byte(len(dir))}, []byte{bin8, byte(len(dir))}
	if !marked {
		from, to = to, from
	}
	const lengthSize = 3 // the header has more than 15 fields, so its length takes three bytes
	if !bytes.HasPrefix(header[lengthSize:], append(from, dir...)) {
		return header
	}
	return slices.Concat(header[:lengthSize], to, header[lengthSize+len(from):])
}
