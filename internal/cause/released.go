package cause

import (
	"cmp"
	"strconv"
	"strings"
)

// This file translates between causes and the texts that travel beside their codes. A reader that does not know a code
// shows the text instead, and releases up to b055a832 base their decisions on it.

// ReleasedOnlyAtOrigin is the wording of OnlyAtOrigin that releases search for.
const ReleasedOnlyAtOrigin = "only the machine that has submitted the job has it"

// releasedTexts lists the sentences that releases recognise. They must not change while such a release is supported.
var releasedTexts = map[Code]string{
	Undescribed.Code:       "what the task is cannot be had",
	NoRoom.Code:            "no room for the files of the task",
	AtHome.Code:            "it needs what only its home has",
	NoRlimits.Code:         "cannot give a command the resource limits of its caller",
	CannotStart.Code:       "%q",
	Signalled.Code:         "ended by signal %s",
	CannotStartJob.Code:    "tasks of this job could not start there",
	TooManyProofs.Code:     "too many directories are being checked at once",
	LowMemory.Code:         "memory is short on that machine",
	Preempted.Code:         "taken back for a tenant that lacks its share",
	OtherAttempt.Code:      "another attempt is here",
	OfferStale.Code:        "the offer was answered elsewhere",
	ServiceAboveLimit.Code: "another home node is further below its share",
}

// Sent returns the text that is sent to other processes for c, and the offset in it at which the Detail begins.
func (c Cause) Sent() (text string, detailAt int) {
	if c.Is(OriginAway) { // releases know it as AtHome, with fixed words somewhere in the Detail
		c = AtHome.With(strings.Replace(c.Detail, OnlyAtOrigin, ReleasedOnlyAtOrigin, 1))
	}
	prefix := c.prefix(cmp.Or(releasedTexts[c.Code], sentences[c.Code]))
	return prefix + c.Detail, len(prefix)
}

// Received is the inverse of Sent. If the code is empty, or was added by a later release, it returns Parse(text).
func Received(code Code, subject, text string, detailAt int) Cause {
	if _, known := sentences[code]; !known {
		return Parse(text)
	}
	c := Cause{code, subject, text[min(detailAt, len(text)):]}
	if c.Is(OriginAway) {
		c.Detail = Reword(c.Detail)
	}
	return c
}

// Parse returns the cause for a text that has arrived without a code. No type will do here, because releases send
// nothing but the text.
func Parse(text string) Cause {
	if text == "" {
		return None
	}
	if signal, ok := strings.CutPrefix(text, Signalled.prefix(releasedTexts[Signalled.Code])); ok {
		return Signalled.About(signal)
	}
	if quoted, err := strconv.QuotedPrefix(text); err == nil {
		program, _ := strconv.Unquote(quoted) // QuotedPrefix has validated it
		c := CannotStart.About(program).With(strings.TrimPrefix(text[len(quoted):], ": "))
		if sent, _ := c.Sent(); sent == text {
			return c
		}
	}
	sentence, detail, _ := strings.Cut(text, ": ")
	for code, released := range releasedTexts {
		switch {
		case sentence != released || code == CannotStart.Code:
		case code == AtHome.Code && strings.Contains(detail, ReleasedOnlyAtOrigin):
			return OriginAway.With(Reword(detail))
		default:
			return Cause{Code: code, Detail: detail}
		}
	}
	return Text(text)
}

// ParseProofRefusal is like Parse for the reason why a peer cannot prove that it has a job's directory.
func ParseProofRefusal(text string) Cause {
	if strings.Contains(text, "permission denied") {
		return UnreadableDir.With(text)
	}
	return Parse(text)
}

// Reword replaces the sentences of releases by today's in a text that is about to be shown. Such texts come from stored
// outcomes, and from the explanations of released nodes.
func Reword(text string) string {
	for code, released := range releasedTexts {
		if !strings.Contains(released, "%") {
			text = strings.ReplaceAll(text, released, sentences[code])
		}
	}
	return strings.ReplaceAll(text, ReleasedOnlyAtOrigin, OnlyAtOrigin)
}
